// Package intents keeps changes that sessions have made behind and not told the master yet, so that
// they outlive the client (docs/adr/0044-intents.md). It does not know what is in them.
//
// They are in memory and in a file, which is never synced: they survive the end of every process,
// and a loss of power takes the latest. The file is a log, begun anew when it has grown: see
// docs/format/intents.md. A Log is safe for concurrent use, and starts no goroutines.
package intents

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

const (
	// maxBytes bounds what is kept, of all sessions together. They tell of their changes within
	// milliseconds.
	maxBytes = 64 * dfs.MiB
	// fileBytes is the size at which the file is begun anew.
	fileBytes = 8 * dfs.MiB

	headSize = 8  // length and CRC of the rest
	bodySize = 24 // session, number and inode, before the rest
)

// Intent is what a session has left with one call: a request, or what a file is to hold.
type Intent struct {
	Session dfs.SessionID
	Number  uint64      // of the last change in the request
	Inode   dfs.InodeID // of the file; 0: it is a request
	Data    []byte
	At      time.Time // when it was left here, or found
}

// Log has the intents of all sessions.
type Log struct {
	fs   vfs.FS
	name string

	mu     sync.Mutex
	file   vfs.File
	end    int64                      // guarded by mu: of the last record
	sum    uint32                     // guarded by mu: its CRC, with which that of the next begins
	list   map[dfs.SessionID][]Intent // guarded by mu: in the order of their numbers
	bytes  int64                      // guarded by mu: in list
	frozen map[dfs.SessionID]int      // guarded by mu: who may leave nothing at present
}

// Open reads what an earlier process has kept in a file, which is made if there is none. A record
// that was not written whole, or was lost with the power, ends it.
func Open(fsys vfs.FS, name string) (*Log, error) {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("intents: %w", err)
	}
	l := &Log{fs: fsys, name: name, file: f, list: map[dfs.SessionID][]Intent{}, frozen: map[dfs.SessionID]int{}}
	if err := l.load(); err != nil {
		return nil, fmt.Errorf("intents: read %s: %w", name, errors.Join(err, f.Close()))
	}
	return l, nil
}

func (l *Log) load() error {
	size, err := l.file.Size()
	if err != nil {
		return err
	}
	b := make([]byte, min(size, 2*maxBytes+fileBytes)) // it is never longer (Add)
	if n, err := l.file.ReadAt(b, 0); err != nil && err != io.EOF {
		return err
	} else if b = b[:n]; n == 0 {
		return nil
	}
	for now := time.Now(); ; {
		in, size, sum := parse(b, l.sum)
		if size == 0 {
			return nil
		}
		in.At = now
		l.insertLocked(in)
		b, l.end, l.sum = b[size:], l.end+int64(size), sum
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendRecords appends intents as they are in the file, after a record with a CRC. It returns that
// of the last.
func appendRecords(b []byte, list []Intent, sum uint32) ([]byte, uint32) {
	for _, in := range list {
		start := len(b)
		b = append(slices.Grow(b, headSize+bodySize+len(in.Data)), make([]byte, headSize)...)
		b = binary.LittleEndian.AppendUint64(b, uint64(in.Session))
		b = binary.LittleEndian.AppendUint64(b, in.Number)
		b = binary.LittleEndian.AppendUint64(b, uint64(in.Inode))
		b = append(b, in.Data...)
		sum = crc32.Update(sum, castagnoli, b[start+headSize:])
		binary.LittleEndian.PutUint32(b[start:], uint32(len(b)-start-headSize))
		binary.LittleEndian.PutUint32(b[start+4:], sum)
	}
	return b, sum
}

// parse reads one record; size is 0 when there is no whole one.
func parse(b []byte, before uint32) (in Intent, size int, sum uint32) {
	if len(b) < headSize+bodySize {
		return in, 0, 0
	}
	n := binary.LittleEndian.Uint32(b)
	if n < bodySize || int64(n) > int64(len(b)-headSize) {
		return in, 0, 0
	}
	body := b[headSize : headSize+n]
	sum = crc32.Update(before, castagnoli, body)
	if sum != binary.LittleEndian.Uint32(b[4:]) {
		return in, 0, 0
	}
	return Intent{
		Session: dfs.SessionID(binary.LittleEndian.Uint64(body)), Number: binary.LittleEndian.Uint64(body[8:]), Inode: dfs.InodeID(binary.LittleEndian.Uint64(body[16:])),
		Data: slices.Clone(body[bodySize:]),
	}, headSize + int(n), sum
}

func (l *Log) insertLocked(in Intent) {
	l.list[in.Session] = append(l.list[in.Session], in)
	l.bytes += int64(len(in.Data))
}

// Add keeps what a session leaves with one call, all of it or nothing. It survives the end of this
// process when Add returns. ErrBusy: the session may not leave it here now. check, unless it is
// nil, says whether the session still has what it needs for that: nobody calls Close meanwhile. It
// must not use the Log.
func (l *Log) Add(check func() error, list ...Intent) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	bytes := int64(0)
	for _, in := range list {
		bytes += int64(len(in.Data))
		if l.frozen[in.Session] > 0 || l.bytes+bytes > maxBytes {
			return dfserr.Errorf(dfserr.ErrBusy, "session %d can leave no intents now", in.Session)
		}
	}
	if check != nil {
		if err := check(); err != nil {
			return err
		}
	}
	if l.end > max(fileBytes, 2*l.bytes) {
		if err := l.compactLocked(); err != nil {
			return fmt.Errorf("intents: begin %s anew: %w", l.name, err)
		}
	}
	b, sum := appendRecords(nil, list, l.sum)
	if _, err := l.file.WriteAt(b, l.end); err != nil {
		return fmt.Errorf("intents: %w", err)
	}
	l.end, l.sum = l.end+int64(len(b)), sum
	now := time.Now()
	for _, in := range list {
		in.At = now
		l.insertLocked(in)
	}
	return nil
}

// compactLocked replaces the file by one that has only what is still kept.
func (l *Log) compactLocked() error {
	var all []byte
	sum := uint32(0)
	for _, list := range l.list {
		all, sum = appendRecords(all, list, sum)
	}
	f, err := l.fs.OpenFile(l.name+".new", os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(all, 0); err == nil {
		err = l.fs.Rename(l.name+".new", l.name)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	old := l.file
	l.file, l.end, l.sum = f, int64(len(all)), sum
	return old.Close()
}

// Told drops the requests of a session up to a number: what they ask for is done.
func (l *Log) Told(session dfs.SessionID, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropLocked(session, func(in Intent) bool { return in.Inode == 0 && in.Number <= number })
}

// Landed drops what a file was to hold.
func (l *Log) Landed(session dfs.SessionID, inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropLocked(session, func(in Intent) bool { return in.Inode == inode })
}

func (l *Log) dropLocked(session dfs.SessionID, committed func(Intent) bool) {
	list := slices.DeleteFunc(l.list[session], func(in Intent) bool {
		if !committed(in) {
			return false
		}
		l.bytes -= int64(len(in.Data))
		return true
	})
	if l.list[session] = list; len(list) == 0 {
		delete(l.list, session)
	}
}

// Retain drops what is not of the sessions that are known.
func (l *Log) Retain(known func(dfs.SessionID) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for session := range l.list {
		if !known(session) {
			l.dropLocked(session, func(Intent) bool { return true })
		}
	}
}

// Close keeps a session from leaving more until open is called, and returns what it has left, in
// order.
func (l *Log) Close(session dfs.SessionID) (left []Intent, open func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen[session]++
	return slices.Clone(l.list[session]), sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.frozen[session]--; l.frozen[session] == 0 {
			delete(l.frozen, session)
		}
	})
}

// Older returns the sessions with something that they left before an instant.
func (l *Log) Older(than time.Time) (sessions []dfs.SessionID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for session, list := range l.list {
		if list[0].At.Before(than) {
			sessions = append(sessions, session)
		}
	}
	return sessions
}

// End closes the file, which stays.
func (l *Log) End() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.Close()
}
