package master

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"time"

	"dfs/internal/dfs"
	"dfs/master/fsm"
)

// A new reign knows nothing of the leases that an earlier one has granted. Only about what was
// changed late in that one, or is changed now, can they contradict an answer (package rights). How
// far the leases had been called back is noted in a file of this master's. It is a hint: without
// it, or after another master has led, more answers wait for the 2.8 s in which such leases lapse.

// recalledFile has one line: an index (rights.Table.Recalled), and a checksum of that and the
// cluster's id.
const recalledFile = "recalled"

// recalledEvery is how often it is written while that changes.
const recalledEvery = 200 * time.Millisecond

func recalledLine(cluster dfs.ClusterID, index dfs.Index) string {
	number := fmt.Sprintf("%016x", uint64(index))
	return fmt.Sprintf("%s %08x\n", number, crc32.Checksum([]byte(cluster.String()+number), crc32.MakeTable(crc32.Castagnoli)))
}

// readRecalled returns what was noted last, 0 when that cannot be known.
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
		return 0, nil // torn by a loss of power, or of another cluster
	}
	return dfs.Index(index), nil
}

// writeRecalled writes over the old line, which takes no room on a disk that is full. Nothing is
// synced: an older line is as true.
func writeRecalled(path string, cluster dfs.ClusterID, index dfs.Index) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(recalledLine(cluster, index))
	return errors.Join(err, f.Close())
}

// formerRecalled returns up to which command of the state as of last the leases were called back
// when it was noted.
func (l *leader) formerRecalled(last dfs.Index) dfs.Index {
	index, err := readRecalled(l.recalled, l.cluster)
	if err == nil && index > last { // of a state that was replaced by an older one: it must not come true later
		err = os.Remove(l.recalled)
		index = 0
	}
	if err != nil {
		l.log.Warn("how far cache leases were called back is not known: the first answers take up to 3 s", "file", l.recalled, "error", err)
		return 0
	}
	return index
}

// recordRecalledLoop keeps the file up to date.
func (l *leader) recordRecalledLoop(ctx context.Context) {
	tick := time.NewTicker(recalledEvery)
	defer tick.Stop()
	noted, failed := dfs.Index(0), false
	for over := false; !over; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			over = true // once more
		}
		index := l.rights.Recalled()
		if index == noted {
			continue
		}
		err := writeRecalled(l.recalled, l.cluster, index)
		if err != nil && !failed {
			l.log.Warn("how far cache leases are called back cannot be noted: after the next start the first answers take up to 3 s", "file", l.recalled, "error", err)
		}
		if failed = err != nil; !failed {
			noted = index
		}
	}
}

// awaitCaller returns when a session that may have leases of an earlier reign has come. What it had
// open and under way is known from then on.
func (l *leader) awaitCaller(ctx context.Context, id dfs.SessionID) error {
	if l.ready() {
		return nil
	}
	came := l.rights.Came(id)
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

// awaitOldLeases returns when no lease of an earlier reign can contradict an answer.
func (l *leader) awaitOldLeases(ctx context.Context, d *deps) error {
	if l.ready() {
		return nil
	}
	look, wait := l.rights.Former(d.commands(), d.inodesRead())
	if !wait {
		v, err := l.view()
		if err != nil {
			return err
		}
		wait = changedSince(v, look, l.formerRecalledAt)
		v.Close()
	}
	if !wait {
		return nil
	}
	select {
	case <-l.rights.Ready():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ready reports whether no lease of an earlier reign can be trusted.
func (l *leader) ready() bool {
	select {
	case <-l.rights.Ready():
		return true
	default:
		return false
	}
}

// changedSince reports whether one of some inodes has changed after a command, or is gone, for all
// that is known.
func changedSince(v *fsm.View, inodes []dfs.InodeID, index dfs.Index) bool {
	for _, id := range inodes {
		if n, ok, err := v.Inode(id); err != nil || !ok || n.Version > index {
			return true
		}
	}
	return false
}
