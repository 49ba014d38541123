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
	o := &File{what: what, path: path, log: log, openFile: openToAppend}
	return o, o.open()
}

// open opens the file at path and records its identity.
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

// reopenIfRotated opens the file if it is closed, or if path now names another file, as it does
// after logrotate.
func (o *File) reopenIfRotated() error {
	if o.file != nil {
		now, err := os.Stat(o.path)
		if err == nil && os.SameFile(now, o.info) {
			return nil
		}
		if err := o.Close(); err != nil {
			o.log.Warn("cannot close the rotated "+o.what, "file", o.path, "error", err)
		}
	}
	return o.open()
}

// Lost counts lines that the caller has dropped, and writes the number of missing lines to the file
// if there are any.
func (o *File) Lost(count int64) {
	if o.missing += count; o.missing > 0 {
		o.Write(nil, 0)
	}
}

// Write appends count whole lines. If earlier lines are missing, it first writes a line with their
// number. It counts the lines that it cannot write as missing.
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

// failed records a write failure, and logs the first one of a series.
func (o *File) failed(err error) {
	if o.failedAt.IsZero() {
		o.log.Error("cannot write the "+o.what+"; lines are dropped and counted until writing succeeds", "file", o.path, "error", err)
	}
	o.failedAt = time.Now()
}

// LogRecovery logs the recovery from write failures, once no lines are unreported and
// recoveredAfter has passed.
func (o *File) LogRecovery(now time.Time) {
	if !o.failedAt.IsZero() && o.missing == 0 && now.Sub(o.failedAt) >= recoveredAfter {
		o.log.Info("the "+o.what+" is writable again, and records the number of dropped lines", "file", o.path)
		o.failedAt = time.Time{}
	}
}

// dropPartialLine truncates a partly written line, so that the next line is not appended to it.
func (o *File) dropPartialLine(size int64) {
	info, err := o.file.Stat()
	if err == nil {
		err = o.file.Truncate(info.Size() - size)
	}
	if err != nil {
		o.log.Debug("cannot remove a partial line from the "+o.what, "file", o.path, "error", err)
	}
}
