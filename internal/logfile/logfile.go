// Package logfile appends lines of key=value fields to a file, for the master's audit log and the
// gateway's access log. It notices when logrotate renames the file, writes whole lines only, and
// says in the file how many lines it could not write. It does not sync, and starts no goroutines.
package logfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
)

// File appends lines to a file, whatever becomes of it. One goroutine uses it at a time.
type File struct {
	what string // such as "audit log"
	path string
	log  hclog.Logger

	openFile func(path string) (file, error)
	file     file // nil: it has to be opened
	info     fs.FileInfo
	missing  int64 // lines that are not in the file, of which it does not tell yet

	failedAt time.Time // the last time that a failure was met of which log has not been told that it is over; zero: there is none
}

// recoveredAfter is how long a file has to be written without a failure until that is said: on a disk
// that is full now and then there is room for a line or two.
const recoveredAfter = time.Minute

// file is what File needs of an *os.File.
type file interface {
	io.WriteCloser
	Stat() (fs.FileInfo, error)
	Truncate(size int64) error
}

func openToAppend(path string) (file, error) {
	return os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
}

// Open opens or creates the file, with mode 0600. what names the log in messages to log.
func Open(what, path string, log hclog.Logger) (*File, error) {
	o := &File{what: what, path: path, log: log, openFile: openToAppend}
	return o, o.open()
}

// open opens the file anew.
func (o *File) open() error {
	f, err := o.openFile(o.path)
	if err != nil {
		return err
	}
	o.file = f
	if o.info, err = f.Stat(); err != nil {
		return errors.Join(err, o.Close())
	}
	return nil
}

// Close closes the file.
func (o *File) Close() error {
	if o.file == nil {
		return nil
	}
	f := o.file
	o.file = nil
	return f.Close()
}

// reopenIfRotated opens the file that has the name now, if that is another one than before: logrotate
// renames it.
func (o *File) reopenIfRotated() error {
	if o.file != nil {
		now, err := os.Stat(o.path)
		if err == nil && os.SameFile(now, o.info) {
			return nil
		}
		if err := o.Close(); err != nil {
			o.log.Warn("closing the old "+o.what, "file", o.path, "error", err)
		}
	}
	return o.open()
}

// Lost counts lines that were never made, and says in the file how many are missing, if any are.
func (o *File) Lost(count int64) {
	if o.missing += count; o.missing > 0 {
		o.Write(nil, 0)
	}
}

// Write appends whole lines, after one that says how many are missing before them. What cannot be
// written is counted.
func (o *File) Write(lines []byte, count int64) {
	hasNotice := o.missing > 0
	if hasNotice {
		first := strconv.AppendInt(append(AppendTime(nil, time.Now()), "\tmissing="...), o.missing, 10)
		lines = append(append(first, '\n'), lines...)
	}
	written, err := 0, o.reopenIfRotated()
	if err == nil {
		written, err = o.file.Write(lines)
	}
	whole := bytes.LastIndexByte(lines[:written], '\n') + 1
	stored := int64(bytes.Count(lines[:whole], []byte{'\n'}))
	if hasNotice && stored > 0 {
		o.missing, stored = 0, stored-1
	}
	o.missing += count - stored
	if err != nil {
		if written > whole {
			o.dropPartialLine(int64(written - whole))
		}
		o.failed(err)
	}
}

// failed notes that lines could not be written.
func (o *File) failed(err error) {
	if o.failedAt.IsZero() {
		o.log.Error("the "+o.what+" cannot be written: its lines are counted, and left out, until it can", "file", o.path, "error", err)
	}
	o.failedAt = time.Now()
}

// Calm says when a failure is over.
func (o *File) Calm(now time.Time) {
	if !o.failedAt.IsZero() && o.missing == 0 && now.Sub(o.failedAt) >= recoveredAfter {
		o.log.Info("the "+o.what+" is written again, and says how many lines are missing", "file", o.path)
		o.failedAt = time.Time{}
	}
}

// dropPartialLine removes the beginning of a line for which there was no room, so that the next one stands
// by itself.
func (o *File) dropPartialLine(size int64) {
	info, err := o.file.Stat()
	if err == nil {
		err = o.file.Truncate(info.Size() - size)
	}
	if err != nil {
		o.log.Debug("half a line stays in the "+o.what, "file", o.path, "error", err)
	}
}
