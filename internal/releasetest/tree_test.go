package releasetest

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"dfs/client"
)

// readTree records everything that a program can see of the tree at dir, except the names in
// without. It gives one line per path, quoted by strconv.Quote.
func readTree(ctx context.Context, c *client.Client, dir string, without ...string) (facts, error) {
	t := facts{}
	var walk func(name string, i *client.FileInfo) error
	walk = func(name string, i *client.FileInfo) error {
		if slices.Contains(without, name) {
			return nil
		}
		if i.Attr.SizeIsBound { // A listing does not wait for slow chunkservers.
			exact, err := c.Lstat(ctx, name)
			if err != nil {
				return err
			}
			i = exact
		}
		line, err := describe(ctx, c, name, &i.Attr)
		if err != nil {
			return fmt.Errorf("%q: %w", name, err)
		}
		t[fmt.Sprintf("%q", name)] = line
		if !i.IsDir() {
			return nil
		}
		entries, err := c.ReadDir(ctx, name)
		if err != nil {
			return err
		}
		for _, e := range entries {
			// Not path.Join, which would change names.
			if err := walk(strings.TrimSuffix(name, "/")+"/"+e.Name(), e); err != nil {
				return err
			}
		}
		return nil
	}
	i, err := c.Lstat(ctx, dir)
	if err != nil {
		return nil, err
	}
	return t, walk(dir, i)
}

// describe formats an inode's attributes, its extended attributes and checksums of its data.
func describe(ctx context.Context, c *client.Client, name string, a *client.Attr) (string, error) {
	var b strings.Builder
	fmt.Fprintf(&b, "%v inode=%d links=%d owner=%d:%d size=%d", a.Mode, a.Inode, a.Nlink, a.UID, a.GID, a.Size)
	for _, at := range []struct {
		name string
		time time.Time
	}{{"modified", a.Mtime}, {"accessed", a.Atime}, {"changed", a.Ctime}, {"made", a.Btime}} {
		fmt.Fprintf(&b, " %s=%d", at.name, at.time.UnixNano())
	}
	switch {
	case a.Mode.IsRegular():
		sum, err := content(ctx, c, name)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, " chunks=%d replicas=%d taken=%d %s", a.ChunkSize, a.Replication, a.Allocated(), sum)
	case a.Mode&fs.ModeSymlink != 0:
		target, err := c.Readlink(ctx, name)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, " to=%q", target)
	case a.Mode&fs.ModeDevice != 0:
		fmt.Fprintf(&b, " device=%#x", a.Rdev)
	}
	if a.Mode&fs.ModeSymlink != 0 {
		return b.String(), nil // by path, its attributes are those of what it points to
	}
	names, err := c.Listxattr(ctx, name)
	if err != nil {
		return "", err
	}
	for _, key := range names {
		value, err := c.Getxattr(ctx, name, key)
		if err != nil {
			return "", err
		}
		if len(value) > 100 {
			value = fmt.Appendf(nil, "%d bytes, sum %x", len(value), short(sha256.Sum256(value)))
		}
		fmt.Fprintf(&b, " %q=%q", key, value)
	}
	return b.String(), nil
}

// recordsDir is the directory whose files hold records: they are read as such, too.
const recordsDir = "/records"

// content returns checksums of a file's bytes and of its records.
func content(ctx context.Context, c *client.Client, name string) (_ string, err error) {
	f, err := c.Open(ctx, name)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	f = f.WithContext(ctx)
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return "", err
	}
	text := fmt.Sprintf("bytes=%x", short([32]byte(h.Sum(nil))))
	if path.Dir(name) != recordsDir {
		return text, nil
	}
	h.Reset()
	n := 0
	_, err = f.ReadRecords(ctx, 0, func(_ int64, data []byte) error {
		n++
		h.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(data))))
		h.Write(data)
		return nil
	})
	return fmt.Sprintf("%s records=%d:%x", text, n, short([32]byte(h.Sum(nil)))), err
}

// short truncates a checksum to a length that still distinguishes files.
func short(sum [32]byte) []byte { return sum[:8] }
