package main

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// watched is a server with figures for Prometheus.
type watched interface {
	// figures calls put with each figure of now, and returns an error when the server does not
	// serve. Labels come in pairs of name and value.
	figures(put func(name, help string, value float64, labels ...string)) error
}

// collector gives Prometheus the figures of a server. Their names begin with prefix.
type collector struct {
	of     watched
	prefix string
}

// Describe tells nothing: the figures depend on what there is.
func (c collector) Describe(chan<- *prometheus.Desc) {}

// Collect is called for each scrape.
func (c collector) Collect(to chan<- prometheus.Metric) {
	err := c.of.figures(func(name, help string, value float64, labels ...string) { to <- c.metric(name, help, value, labels) })
	to <- c.metric("serving", "1 while it serves", oneIf(err == nil), nil)
}

func (c collector) metric(name, help string, value float64, labels []string) prometheus.Metric {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	return prometheus.MustNewConstMetric(prometheus.NewDesc(c.prefix+name, help, names, nil), prometheus.GaugeValue, value, values...)
}

func oneIf(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

func (m masterServer) figures(put func(name, help string, value float64, labels ...string)) error {
	f, err := m.Figures()
	if err != nil {
		return err
	}
	put("applied_index", "Number of the newest change", float64(f.Applied))
	put("leads", "1 on the master that leads, which alone has the figures of the cluster", oneIf(f.Leads))
	if !f.Leads {
		return nil
	}
	put("inodes", "Files, directories and links", float64(f.Inodes))
	put("chunks", "Chunks of files", float64(f.Chunks))
	put("data_bytes", "Sum of the lengths of all files", float64(f.Bytes))
	put("capacity_bytes", "Disks of live chunkservers", float64(f.Capacity))
	put("free_bytes", "Room on them", float64(f.Free))
	put("chunkservers", "Chunkservers by state", float64(f.Live), "state", "live")
	put("chunkservers", "Chunkservers by state", float64(f.Away), "state", "away")
	put("chunkservers", "Chunkservers by state", float64(f.Dead), "state", "dead")
	put("chunks_under_replicated", "Chunks with fewer replicas than they should have", float64(f.UnderReplicated))
	put("chunks_missing", "Chunks without a good replica", float64(f.Missing))
	put("chunks_corrupt", "Chunks with a damaged replica", float64(f.Corrupt))
	put("repairs_running", "Replicas that are being copied", float64(f.Repairs))
	put("safe_mode", "1 while the master waits for chunkservers after its start", oneIf(f.SafeMode))
	if !f.Backup.IsZero() {
		put("last_backup_timestamp_seconds", "When the newest backup was made", float64(f.Backup.UnixMilli())/1000)
	}
	return nil
}

func (s *chunkServer) figures(put func(name, help string, value float64, labels ...string)) error {
	f := s.Figures()
	for _, d := range f.Disks {
		put("disk_capacity_bytes", "Size of a disk", float64(d.Capacity), "disk", d.Name)
		put("disk_free_bytes", "Room on it, beyond the reserve", float64(d.Free), "disk", d.Name)
		put("disk_used_bytes", "Replicas on it", float64(d.Used), "disk", d.Name)
		put("disk_failed", "1 when nothing is written to it any more", oneIf(d.Failed != nil), "disk", d.Name)
		put("replicas", "Replicas on a disk", float64(d.Replicas), "disk", d.Name)
	}
	if s.member != nil {
		_, until := s.member.Holder.Validity()
		put("certificate_expiry_timestamp_seconds", "When the certificate ends", float64(until.Truncate(time.Second).Unix()))
	}
	if !f.Serving {
		return errors.New("no master hears this chunkserver")
	}
	return nil
}
