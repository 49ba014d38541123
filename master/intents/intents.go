// Package intents logs write-back changes that are not committed yet, so that the master can commit
// them if the client dies (docs/design/intents.md). It treats their contents as opaque. It is
// part of the master's implementation.
//
// Intents are held in memory and in an append-only file, which is compacted when it has grown
// (docs/format/intents.md). The file is never synced: intents survive the crash of any process, but
// a power loss may lose the latest ones. A Log is safe for concurrent use, has one mutex, and
// starts no goroutines.
package intents

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

const (
	// maxBytes bounds the intents of all sessions together, and memberBytes those of one member.
	// Sessions commit their changes within a fraction of a second.
	maxBytes    = 64 * dfs.MiB
	memberBytes = maxBytes / 4
	// fileBytes is the smallest size at which the file is compacted.
	fileBytes = 8 * dfs.MiB

	headSize = 8  // length and CRC of the body
	bodySize = 24 // session, number and inode, which precede the data

	witnessedBit = 1 << 31 // in the length
)

// Intent is one logged item of a session: a request, or the content of a file.
type Intent struct {
	Session dfs.SessionID
	Number  uint64      // number of the last change in the request
	Inode   dfs.InodeID // the file whose content this is; 0: it is a request
	Data    []byte
	// Witnessed says that all voters were sent the intent, and that Data is a WitnessedIntent.
	Witnessed bool

	At     time.Time // when it was added, or loaded from the file
	Member string    // whose budget it counts against, if any; the file does not have it
}

// size returns about how much memory the intent takes.
func (in *Intent) size() int64 { return int64(len(in.Data)) + headSize + bodySize }

// Log holds the intents of all sessions.
type Log struct {
	fs   vfs.FS
	name string

	mu     sync.Mutex
	file   vfs.File
	end    int64                      // guarded by mu: end offset of the last record
	sum    uint32                     // guarded by mu: CRC of the last record, which seeds the next
	list   map[dfs.SessionID][]Intent // guarded by mu: the oldest first
	bytes  int64                      // guarded by mu: total size of list
	spent  map[string]int64           // guarded by mu: the same, by member
	frozen map[dfs.SessionID]int      // guarded by mu: sessions that may not add intents at present
}

// File is the name of the log in a master's data directory.
const File = "intents"

// Open loads the intents from a file, which it creates if necessary. It stops reading at the first
// record that is torn or was lost in a power failure.
func Open(fsys vfs.FS, name string) (*Log, error) {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("intents: %w", err)
	}
	l := &Log{fs: fsys, name: name, file: f, list: map[dfs.SessionID][]Intent{}, spent: map[string]int64{}, frozen: map[dfs.SessionID]int{}}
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
	b := make([]byte, size)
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

// appendRecords encodes intents and appends them to b. sum is the CRC of the preceding record. It
// also returns the CRC of the last one.
func appendRecords(b []byte, list []Intent, sum uint32) ([]byte, uint32) {
	for _, in := range list {
		start := len(b)
		b = append(slices.Grow(b, headSize+bodySize+len(in.Data)), make([]byte, headSize)...)
		b = binary.LittleEndian.AppendUint64(b, uint64(in.Session))
		b = binary.LittleEndian.AppendUint64(b, in.Number)
		b = binary.LittleEndian.AppendUint64(b, uint64(in.Inode))
		b = append(b, in.Data...)
		sum = dfs.UpdateCRC(sum, b[start+headSize:])
		length := uint32(len(b) - start - headSize)
		if in.Witnessed {
			length |= witnessedBit
		}
		binary.LittleEndian.PutUint32(b[start:], length)
		binary.LittleEndian.PutUint32(b[start+4:], sum)
	}
	return b, sum
}

// parse decodes one record. size is 0 if b does not start with a complete, valid record.
func parse(b []byte, before uint32) (in Intent, size int, sum uint32) {
	if len(b) < headSize+bodySize {
		return in, 0, 0
	}
	length := binary.LittleEndian.Uint32(b)
	n := length &^ witnessedBit
	if n < bodySize || int64(n) > int64(len(b)-headSize) {
		return in, 0, 0
	}
	body := b[headSize : headSize+n]
	sum = dfs.UpdateCRC(before, body)
	if sum != binary.LittleEndian.Uint32(b[4:]) {
		return in, 0, 0
	}
	return Intent{
		Session: dfs.SessionID(binary.LittleEndian.Uint64(body)), Number: binary.LittleEndian.Uint64(body[8:]),
		Inode: dfs.InodeID(binary.LittleEndian.Uint64(body[16:])),
		Data:  slices.Clone(body[bodySize:]), Witnessed: length&witnessedBit != 0,
	}, headSize + int(n), sum
}

func (l *Log) insertLocked(in Intent) {
	l.list[in.Session] = append(l.list[in.Session], in)
	l.countLocked(in.Member, in.size())
}

func (l *Log) countLocked(member string, bytes int64) {
	l.bytes += bytes
	if l.spent[member] += bytes; l.spent[member] == 0 {
		delete(l.spent, member)
	}
}

// Add logs the intents of one call, either all or none. When it returns, they survive a crash of
// this process. ErrBusy means that the session is frozen or the log is full. check, if not nil,
// verifies that the session may still log these intents. It runs under the Log's mutex, so no
// session is frozen meanwhile, and it must not use the Log.
func (l *Log) Add(check func() error, list ...Intent) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	size := int64(0)
	for _, in := range list {
		size += in.size()
		if l.frozen[in.Session] > 0 || l.bytes+size > maxBytes || in.Member != "" && l.spent[in.Member]+size > memberBytes {
			return dfserr.Errorf(dfserr.ErrBusy, "session %d cannot log intents at the moment", in.Session)
		}
	}
	if check != nil {
		if err := check(); err != nil {
			return err
		}
	}
	return l.appendLocked(list)
}

// Merge adds an intent of another master, unless this one has it. It ignores the limits. The intent
// is in memory even after an error.
func (l *Log) Merge(in Intent) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.ContainsFunc(l.list[in.Session], func(own Intent) bool {
		return own.Number == in.Number && own.Inode == in.Inode && bytes.Equal(own.Data, in.Data)
	}) {
		return nil
	}
	err := l.appendLocked([]Intent{in})
	if err != nil {
		in.At = time.Now()
		l.insertLocked(in)
	}
	return err
}

func (l *Log) appendLocked(list []Intent) error {
	if l.end > max(fileBytes, 2*l.bytes) {
		if err := l.compactLocked(); err != nil {
			return fmt.Errorf("intents: re-create %s: %w", l.name, err)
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

// compactLocked replaces the file with one that holds only the live intents.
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

// Trim empties the file if no intent is left, so that it does not keep the bytes of deleted files.
func (l *Log) Trim() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.list) > 0 || l.end == 0 {
		return nil
	}
	return l.compactLocked()
}

// DropRequests drops a session's requests up to a number, because they are committed.
func (l *Log) DropRequests(session dfs.SessionID, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropLocked(session, func(in Intent) bool { return in.Inode == 0 && in.Number <= number })
}

// DropContent drops the logged content of a file, once it is no longer needed.
func (l *Log) DropContent(session dfs.SessionID, inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropLocked(session, func(in Intent) bool { return in.Inode == inode })
}

func (l *Log) dropLocked(session dfs.SessionID, committed func(Intent) bool) {
	list := slices.DeleteFunc(l.list[session], func(in Intent) bool {
		if !committed(in) {
			return false
		}
		l.countLocked(in.Member, -in.size())
		return true
	})
	if l.list[session] = list; len(list) == 0 {
		delete(l.list, session)
	}
}

// Reaches reports whether a session has a request that ends with a number or a later one.
func (l *Log) Reaches(session dfs.SessionID, number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.list[session], func(in Intent) bool { return in.Inode == 0 && in.Number >= number })
}

// Of returns a session's intents, the oldest first.
func (l *Log) Of(session dfs.SessionID) []Intent {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.list[session])
}

// Bytes returns the size of all intents.
func (l *Log) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// Sessions returns the sessions that have intents.
func (l *Log) Sessions() []dfs.SessionID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.list))
}

// Retain drops the intents of all sessions for which known returns false.
func (l *Log) Retain(known func(dfs.SessionID) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for session := range l.list {
		if !known(session) {
			l.dropLocked(session, func(Intent) bool { return true })
		}
	}
}

// Freeze freezes a session, so that it cannot add intents until the caller calls open. It returns
// the session's intents, the oldest first.
func (l *Log) Freeze(session dfs.SessionID) (left []Intent, open func()) {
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

// Older returns the sessions that have an intent from before the given time.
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

// Shutdown closes the file without removing it.
func (l *Log) Shutdown() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.Close()
}
