// Package logfile appends lines of key=value fields to a file, for the master's audit log and the
// gateway's access log. It reopens the file when logrotate renames it, writes only whole lines, and
// records in the file how many lines it could not write. It does not sync, and starts no
// goroutines.
package logfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// File appends lines to a log file, and survives rotation and write errors. It is not safe for
// concurrent use.
type File struct {
	what string // such as "audit log"
	path string
	log  hclog.Logger

	openFile func(path string) (file, error)
	file     file // nil if it must be reopened
	info     fs.FileInfo
	missing  int64 // lost lines that the file does not report yet

	failedAt time.Time // time of the last failure; zero once the recovery has been logged
	failing  atomic.Bool
}

// recoveredAfter is how long a file must go without a failure before the recovery is logged. A disk
// that is intermittently full accepts a line or two in between.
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
	f := &File{what: what, path: path, log: log, openFile: openToAppend}
	return f, f.open()
}

// open opens the file at path and records its identity.
func (f *File) open() error {
	file, err := f.openFile(f.path)
	if err != nil {
		return err
	}
	f.file = file
	if f.info, err = file.Stat(); err != nil {
		return errors.Join(err, f.Close())
	}
	return nil
}

// Close closes the file.
func (f *File) Close() error {
	if f.file == nil {
		return nil
	}
	file := f.file
	f.file = nil
	return file.Close()
}

// reopenIfRotated opens the file if it is closed, or if path now names another file, as it does
// after logrotate.
func (f *File) reopenIfRotated() error {
	if f.file != nil {
		now, err := os.Stat(f.path)
		if err == nil && os.SameFile(now, f.info) {
			return nil
		}
		if err := f.Close(); err != nil {
			f.log.Warn("cannot close the rotated "+f.what, "file", f.path, "error", err)
		}
	}
	return f.open()
}

// Lost counts lines that the caller has dropped, and writes the number of missing lines to the file
// if there are any.
func (f *File) Lost(count int64) {
	if f.missing += count; f.missing > 0 {
		f.Write(nil, 0)
	}
}

// Write appends count whole lines. If earlier lines are missing, it first writes a line with their
// number. It counts the lines that it cannot write as missing.
func (f *File) Write(lines []byte, count int64) {
	hasNotice := f.missing > 0
	if hasNotice {
		first := strconv.AppendInt(append(AppendTime(nil, time.Now()), "\tmissing="...), f.missing, 10)
		lines = append(append(first, '\n'), lines...)
	}
	written, err := 0, f.reopenIfRotated()
	if err == nil {
		written, err = f.file.Write(lines)
	}
	whole := bytes.LastIndexByte(lines[:written], '\n') + 1
	stored := int64(bytes.Count(lines[:whole], []byte{'\n'}))
	if hasNotice && stored > 0 {
		f.missing, stored = 0, stored-1
	}
	f.missing += count - stored
	f.failing.Store(err != nil)
	if err != nil {
		if written > whole {
			f.dropPartialLine(int64(written - whole))
		}
		f.failed(err)
	}
}

// Failing reports whether the last write has failed. Any goroutine may call it.
func (f *File) Failing() bool { return f.failing.Load() }

// failed records a write failure, and logs the first one of a series.
func (f *File) failed(err error) {
	if f.failedAt.IsZero() {
		f.log.Error("cannot write the "+f.what+"; lines are dropped and counted until writing succeeds", "file", f.path, "error", err)
	}
	f.failedAt = time.Now()
}

// LogRecovery logs the recovery from write failures, once no lines are unreported and
// recoveredAfter has passed.
func (f *File) LogRecovery(now time.Time) {
	if !f.failedAt.IsZero() && f.missing == 0 && now.Sub(f.failedAt) >= recoveredAfter {
		f.log.Info("the "+f.what+" is writable again, and records the number of dropped lines", "file", f.path)
		f.failedAt = time.Time{}
	}
}

// dropPartialLine truncates a partly written line, so that the next line is not appended to it.
func (f *File) dropPartialLine(size int64) {
	info, err := f.file.Stat()
	if err == nil {
		err = f.file.Truncate(info.Size() - size)
	}
	if err != nil {
		f.log.Debug("cannot remove a partial line from the "+f.what, "file", f.path, "error", err)
	}
}
