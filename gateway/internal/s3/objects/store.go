package objects

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/rpc"
)

// Store is the buckets as the user of one request sees them.
type Store struct {
	*frontend.Principal
	// Unlimited acts as the user without the limits of the key. It is used only to list the user's
	// keys, to read the links that are buckets, to examine the directories above a copy and its
	// source, and in uploadsDir.open.
	Unlimited *client.Client
	// Anonymous confines reads to the bucket's own tree, and to the permissions of "others". The
	// caller must then ask for no changes.
	Anonymous bool
	// Root is the directory that holds the buckets.
	Root string
	// Receive writes size bytes of body at the position of a file, as Principal.Receive does.
	Receive func(f *client.File, body io.Reader, size int64) (int64, error)
	// Copied, if not nil, is told how many bytes of a multipart upload were written a second time.
	Copied func(bytes int64)
	// WriterWait is how long a request waits for another writer to finish. Zero means 3 seconds.
	WriterWait time.Duration
}

func (s *Store) writerWait() time.Duration { return cmp.Or(s.WriterWait, 3*time.Second) }

// caller returns the identity under which the master treats the user.
func (s *Store) caller() client.Caller { return s.FS.CountsAs(s.User) }

// now returns the cluster's time.
func (s *Store) now() time.Time { return s.FS.Inodes().Now(time.Time{}) }

// briefly makes a call to the master, and gives up soon if there is no quorum.
func briefly(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	return call(ctx)
}

func (s *Store) stat(ctx context.Context, path string) (*client.FileInfo, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	return s.FS.Peek(ctx, path, false)
}

func (s *Store) lstat(ctx context.Context, path string) (*client.FileInfo, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	return s.FS.Peek(ctx, path, true)
}

func (s *Store) openFile(ctx context.Context, path string, flag int) (*client.File, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	return s.FS.OpenFile(ctx, path, flag, 0)
}

// closeFile closes a file whose content is either durable or no longer wanted.
func closeFile(ctx context.Context, f *client.File) {
	if f != nil {
		_ = briefly(context.WithoutCancel(ctx), func(ctx context.Context) error { return f.WithContext(ctx).Close() })
	}
}

func (s *Store) rmdir(ctx context.Context, path string) error {
	return briefly(ctx, func(ctx context.Context) error { return s.FS.Rmdir(ctx, path) })
}

// readDir returns a page of a directory, with the records of its entries.
func (s *Store) readDir(ctx context.Context, path, after string, limit int) (client.XattrPage, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	return s.FS.ReadDirXattr(ctx, path, after, limit, recordAttr)
}

// pageEntries is the size of a full page of a directory.
const pageEntries = 1024

// eachEntry calls each for the entries of a directory after the given name, until it returns false.
func (s *Store) eachEntry(ctx context.Context, path, after string, each func(client.XattrInfo) (bool, error)) error {
	for {
		page, err := s.readDir(ctx, path, after, pageEntries)
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			if more, err := each(e); err != nil || !more {
				return err
			}
			after = e.Name()
		}
		if page.End {
			return nil
		}
	}
}

func (s *Store) commit(ctx context.Context, b *client.Batch) error {
	return briefly(ctx, func(ctx context.Context) error { return s.FS.Commit(ctx, b) })
}

// An attempt returns these errors if it has changed nothing and may be repeated.
var (
	errRaced = errors.New("another client has changed the name")
	errBusy  = errors.New("another client has the file open for writing")
)

// maxRaces bounds how often a change starts over.
const maxRaces = 64

// retry repeats an attempt that has lost a race, or met a writer.
func (s *Store) retry(ctx context.Context, attempt func() error) error {
	pause := rpc.Backoff{First: time.Millisecond, Last: 100 * time.Millisecond}
	var busyAt time.Time
	for races := 0; ; {
		switch err := attempt(); {
		case errors.Is(err, errRaced):
			if races++; races == maxRaces {
				return s3err.New(s3err.SlowDown, "Other requests keep changing the object. Try again.")
			}
		case !errors.Is(err, errBusy):
			return err
		case busyAt.IsZero():
			busyAt = time.Now()
		case time.Since(busyAt) >= s.writerWait():
			return s3err.New(s3err.ConditionalRequestConflict, "The object's file is being written. Try again when its writer has closed it.")
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
}

// retryable translates the error of a commit for retry.
func retryable(err error) error {
	switch {
	case errors.Is(err, client.ErrConflict), errors.Is(err, client.ErrExist), errors.Is(err, client.ErrNotExist),
		errors.Is(err, client.ErrNotDir), errors.Is(err, client.ErrIsDir), errors.Is(err, client.ErrNotEmpty):
		return errRaced
	case errors.Is(err, client.ErrInvalid): // The condition Unchanged cannot be decided.
		return errBusy
	}
	return err
}

// poll calls check until it returns true or an error, for at most the given time. It returns the
// last result.
func poll(ctx context.Context, limit time.Duration, check func() (bool, error)) (bool, error) {
	pause := rpc.Backoff{First: 2 * time.Millisecond, Last: 100 * time.Millisecond}
	for began := time.Now(); ; {
		if ok, err := check(); ok || err != nil || time.Since(began) >= limit {
			return ok, err
		}
		if err := pause.Wait(ctx); err != nil {
			return false, err
		}
	}
}
