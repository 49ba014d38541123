package meta

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	"dfs/master/internal/term"
)

// A new leader does not know the cache leases of earlier terms. They can contradict a reply only
// about what changed late in the previous term or changes now (package coherence). The leader
// therefore saves in a local file the index up to which all recalls were complete. The file is a
// hint: without it, or after another master has led, more replies wait out the 2.8 s in which old
// leases expire.

// recalledFile has one line: an index (coherence.Table.Recalled), and a checksum of that and the
// cluster's id.
const recalledFile = "recalled"

// RecalledEvery is how often the file is written while the index changes.
const RecalledEvery = 200 * time.Millisecond

func recalledLine(cluster dfs.ClusterID, index dfs.Index) string {
	number := fmt.Sprintf("%016x", uint64(index))
	return fmt.Sprintf("%s %08x\n", number, dfs.CRC([]byte(cluster.String()+number)))
}

// readRecalled returns the saved index, or 0 if there is no valid one.
func readRecalled(path string, cluster dfs.ClusterID) (dfs.Index, error) {
	line, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	var index uint64
	if _, err := fmt.Sscanf(string(line), "%x", &index); err != nil || string(line) != recalledLine(cluster, dfs.Index(index)) {
		return 0, nil // torn by a power loss, or from another cluster
	}
	return dfs.Index(index), nil
}

// writeRecalled overwrites the line in place, which works on a full disk. It does not sync, because
// an older index is still correct.
func writeRecalled(path string, cluster dfs.ClusterID, index dfs.Index) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(recalledLine(cluster, index))
	return errors.Join(err, f.Close())
}

// ReadRecallHint returns the saved index if it is valid for a state whose last index is last, and
// otherwise 0.
func ReadRecallHint(dir string, cluster dfs.ClusterID, last dfs.Index, log hclog.Logger) dfs.Index {
	path := filepath.Join(dir, recalledFile)
	index, err := readRecalled(path, cluster)
	if err == nil && index > last { // the state was replaced by an older one; remove the hint before the log reaches it
		err = os.Remove(path)
		index = 0
	}
	if err != nil {
		log.Warn("cannot read the cache recall index; the first requests may take up to 3 s", "file", path, "error", err)
		return 0
	}
	return index
}

// recordRecalledLoop keeps the file up to date.
func (s *Service) recordRecalledLoop(ctx context.Context) {
	tick := time.NewTicker(RecalledEvery)
	defer tick.Stop()
	path := filepath.Join(s.Dir, recalledFile)
	recorded, failed := dfs.Index(0), false
	for over := false; !over; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			over = true // write one last time
		}
		index := s.Coherence.Recalled()
		if index == recorded {
			continue
		}
		err := writeRecalled(path, s.Cluster, index)
		if err != nil && !failed {
			s.Log.Warn("cannot record the cache recall index; after the next start the first requests may take up to 3 s",
				"file", path, "error", err)
		}
		if failed = err != nil; !failed {
			recorded = index
		}
	}
}

// AwaitCaller waits until a session that may hold leases of an earlier term has reconnected. From
// then on the leader knows its handles and its changes in flight.
func (s *Service) AwaitCaller(ctx context.Context, id dfs.SessionID) error {
	if s.OldLeasesEnded() {
		return nil
	}
	came := s.Coherence.Reconnected(id)
	if came == nil {
		return nil
	}
	select {
	case <-came:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitOldLeases waits until no lease of an earlier term can contradict a reply.
func (s *Service) awaitOldLeases(ctx context.Context, d *term.Deps) error {
	if s.OldLeasesEnded() {
		return nil
	}
	look, wait := s.Coherence.DependsOnPriorTerm(d.Commands(), d.InodesRead())
	if !wait {
		v, err := s.View()
		if err != nil {
			return err
		}
		wait = changedSince(v, look, s.formerRecalledAt)
		v.Close()
	}
	if !wait {
		return nil
	}
	select {
	case <-s.Coherence.Ready():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// changedSince reports whether any of the inodes changed after index, is gone or cannot be read.
func changedSince(v *fsm.View, inodes []dfs.InodeID, index dfs.Index) bool {
	for _, id := range inodes {
		if n, ok, err := v.Inode(id); err != nil || !ok || n.Version > index {
			return true
		}
	}
	return false
}
