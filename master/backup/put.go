package backup

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// PartSuffix ends the name of a backup until it is complete.
const PartSuffix = ".part"

// Put stores the backup that write produces as the file name. The name appears only once the backup
// is complete, verified and durable. A crash may leave a file with PartSuffix, which the next
// attempt reuses. Without replace, an existing file causes ErrExist. Errors of write are returned
// unchanged. Others wrap ErrInUse (another process is writing that name), ErrNoSpace, or the disk's
// error. A name that ends in .age takes only an encrypted backup, or Put returns ErrInvalid.
func Put(fsys vfs.FS, name string, replace bool, write func(w io.Writer) error) (h Header, err error) {
	if err := vacant(fsys, name, replace); err != nil {
		return h, err
	}
	part := name + PartSuffix
	lock, err := fsys.Lock(part) // before opening: its holder may complete and rename the file
	if errors.Is(err, vfs.ErrLocked) {
		return h, dfserr.Errorf(dfserr.ErrInUse, "%s is being written by another process", part)
	}
	if err != nil {
		return h, diskError(name, err)
	}
	defer func() {
		if err != nil {
			if rmErr := fsys.Remove(part); !errors.Is(rmErr, fs.ErrNotExist) {
				err = errors.Join(err, rmErr)
			}
		}
		err = errors.Join(err, lock.Close())
	}()
	f, err := fsys.OpenFile(part, os.O_RDWR|os.O_CREATE, 0o600) // a backup contains all file names
	if err != nil {
		return h, diskError(name, err)
	}
	h, err = fill(f, name, write)
	if err = errors.Join(err, f.Close()); err != nil {
		return h, err
	}
	if err := vacant(fsys, name, replace); err != nil {
		return h, err
	}
	if err := fsys.Rename(part, name); err != nil {
		return h, diskError(name, err)
	}
	if err := fsys.SyncDir(path.Dir(name)); err != nil {
		return h, diskError(name, err)
	}
	return h, nil
}

// vacant returns ErrExist when there is a file that may not be replaced.
func vacant(fsys vfs.FS, name string, replace bool) error {
	switch _, err := fsys.Stat(name); {
	case err == nil && !replace:
		return dfserr.Errorf(dfserr.ErrExist, "backup %s", name)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return diskError(name, err)
	}
	return nil
}

// fill writes the backup, syncs it, and verifies what was written.
func fill(f vfs.File, name string, write func(w io.Writer) error) (Header, error) {
	if err := f.Truncate(0); err != nil {
		return Header{}, diskError(name, err)
	}
	out := &appender{f: f, onlyEncrypted: strings.HasSuffix(name, ageSuffix)}
	buf := bufio.NewWriterSize(out, 1<<20)
	err := write(buf)
	if err == nil {
		err = buf.Flush()
	}
	if out.err != nil { // the disk error is the cause, however write reported it
		return Header{}, diskError(name, out.err)
	}
	if err != nil {
		return Header{}, err
	}
	if err := f.Sync(); err != nil {
		return Header{}, diskError(name, err)
	}
	var c Checker
	stored := &checksumWriter{w: &c}
	if _, err := io.CopyBuffer(stored, io.NewSectionReader(f, 0, out.bytes), make([]byte, min(out.bytes, 1<<20)+1)); err != nil {
		return Header{}, diskError(name, err)
	}
	h, err := c.Close()
	if err == nil && stored.total != out.total { // this check needs no private key
		err = dfserr.Errorf(dfserr.ErrCorrupt, "the disk returns other bytes")
	}
	if err != nil {
		return Header{}, dfserr.Errorf(err, "the data written to %s is not a valid backup", name)
	}
	return h, nil
}

// appender writes a file front to back and remembers the disk's first error.
type appender struct {
	f             vfs.File
	onlyEncrypted bool
	total
	err error
}

func (a *appender) Write(p []byte) (int, error) {
	if a.onlyEncrypted && a.bytes == 0 && !bytes.HasPrefix(p, []byte(ageMagic)) {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "the name ends in .age, but the backup would not be encrypted; set backup_recipients")
	}
	n, err := a.f.WriteAt(p, a.bytes)
	a.add(p[:n])
	if a.err == nil {
		a.err = err
	}
	return n, err
}

func diskError(name string, err error) error {
	if vfs.IsNoSpace(err) {
		return dfserr.Errorf(dfserr.ErrNoSpace, "not enough free space for backup %s", name)
	}
	return dfserr.Errorf(err, "write backup %s", name)
}
