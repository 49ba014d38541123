package group

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/master/datadir"
	"dfs/master/internal/term"
)

// This file keeps a master's term.Downtime in its directory (docs/format/master-directory.md). It
// is not in the state, because an idle master would then have to commit commands to show that it
// runs.

const (
	downtimeFile  = "downtime"
	downtimeMagic = "dfsdown1"
	// noteRunningEvery is how often an idle master records that it runs.
	noteRunningEvery = 10 * time.Minute
)

// LoadDowntime adds the time since this master last ran to its downtime. It must return before the
// master applies a command, whose time would hide that outage from the next start.
func (n *Node) LoadDowntime() error {
	ranAt, downtime, err := readDowntime(n.Dir.Path())
	if err != nil {
		n.Log.Warn("cannot tell when this master was down; on a single machine, ages count from now", "error", err)
	} else if ranAt, err = n.lastRan(ranAt); err != nil {
		return err
	}
	now := n.Clocks.Now()
	if now.Sub(ranAt) > dfs.MaxClockSkew {
		downtime = downtime.With(term.Outage{From: ranAt, To: now})
		if err := writeDowntime(n.Dir.Path(), now, downtime); err != nil {
			return err
		}
	}
	n.Clocks.SetDowntime(downtime)
	return nil
}

// lastRan returns the latest time at which this master is known to have run, given the noted one.
func (n *Node) lastRan(noted time.Time) (time.Time, error) {
	if id := n.Dir.Identity; !id.Formatted && !id.Joining() && n.DB.Applied() == 0 {
		return n.Clocks.Now(), nil // a new cluster has dated nothing
	}
	v, err := n.FSM.View()
	if err != nil {
		return noted, err
	}
	defer v.Close()
	commanded, err := v.Clock()
	if commanded.After(noted) {
		return commanded, err
	}
	return noted, err
}

// NoteRunningLoop records that this master runs while no command does so, until the process ends.
func (n *Node) NoteRunningLoop() {
	for applied := n.DB.Applied(); async.Sleep(n.ctx, noteRunningEvery) == nil; applied = n.DB.Applied() {
		if n.DB.Applied() != applied {
			continue
		}
		now, downtime := n.Clocks.Outages()
		if err := writeDowntime(n.Dir.Path(), now, downtime); err != nil { // deletions by age only come later
			n.Log.Warn("cannot record that this master is running", "error", err)
		}
	}
}

func writeDowntime(dir string, ranAt time.Time, downtime term.Downtime) error {
	b := binary.BigEndian.AppendUint64([]byte(downtimeMagic), uint64(ranAt.UnixNano()))
	for _, o := range downtime {
		b = binary.BigEndian.AppendUint64(b, uint64(o.From.UnixNano()))
		b = binary.BigEndian.AppendUint64(b, uint64(o.To.UnixNano()))
	}
	if err := datadir.WriteFile(dir, downtimeFile, vfs.WithCRC(b)); err != nil {
		return fmt.Errorf("master data directory %s: record the downtime: %w", dir, err)
	}
	return nil
}

// readDowntime returns the start of 1970 and no outages if the file is missing, and also with an
// error.
func readDowntime(dir string) (ranAt time.Time, downtime term.Downtime, err error) {
	name, never := filepath.Join(dir, downtimeFile), time.Unix(0, 0)
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return never, nil, nil
	}
	if err == nil {
		b, err = vfs.CheckCRC(b)
	}
	b, ok := bytes.CutPrefix(b, []byte(downtimeMagic))
	if err == nil && (!ok || len(b)%16 != 8) {
		err = errors.New("unknown format")
	}
	if err != nil {
		return never, nil, fmt.Errorf("read %s: %w", name, err)
	}
	timeAt := func(offset int) time.Time { return time.Unix(0, int64(binary.BigEndian.Uint64(b[offset:]))) }
	for offset := 8; offset < len(b); offset += 16 {
		downtime = append(downtime, term.Outage{From: timeAt(offset), To: timeAt(offset + 8)})
	}
	return timeAt(0), downtime, nil
}
