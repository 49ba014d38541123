package concat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"dfs/client"
)

// recordAttr is an extended attribute of the target while it may end with copies of sources that
// still exist. Its value is the offset of those copies and the inode of their first source, in
// decimal. Each batch that removes sources updates it. A batch cannot remove an attribute, so the
// last one empties it.
const recordAttr = "user.dfs-concat"

// recordOf returns the value of recordAttr for the sources whose copies begin at an offset.
func recordOf(start int64, sources []source) []byte {
	if len(sources) == 0 {
		return nil
	}
	return fmt.Appendf(nil, "%d %d", start, uint64(sources[0].info.Attr.Inode))
}

// removeRecord ignores errors, because a record that stays can at most cause a refusal.
func removeRecord(ctx context.Context, c *client.Client, f *client.File) {
	_ = c.Removexattr(ctx, f.Name(), recordAttr)
}

// undoInterrupted cuts off what an interrupted call has copied to the locked target. Other programs
// may have written since, so it first checks that the sources have every one of those bytes.
func undoInterrupted(ctx context.Context, c *client.Client, f *client.File, sources []source) error {
	record, err := f.Getxattr(ctx, recordAttr)
	if errors.Is(err, client.ErrNoAttr) || err == nil && len(record) == 0 {
		return nil
	} else if err != nil {
		return err
	}
	var start int64
	if _, err := fmt.Sscan(string(record), &start); err != nil || start < 0 {
		return BadOperand(fmt.Sprintf("the attribute %s of %s is damaged; check the end of the file, and remove the attribute", recordAttr, f.Name()))
	}
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil || end <= start {
		return err
	}
	same := bytes.Equal(record, recordOf(start, sources)) && end-start <= sizeOf(sources)
	for i, at := 0, start; same && at < end; i++ {
		n := min(sources[i].info.Size(), end-at)
		if same, err = beginsWith(ctx, c, sources[i].path, io.NewSectionReader(f, at, n)); err != nil {
			return err
		}
		at += n
	}
	if !same {
		return BadOperand(fmt.Sprintf("an earlier concat to %[1]s was interrupted, and what follows its first %[2]d bytes is not a copy of these sources; "+
			"drop that with 'dfs truncate %[2]d FILE', or keep it with 'dfs setfattr -x %[3]s FILE'", f.Name(), start, recordAttr))
	}
	return f.Truncate(ctx, start)
}

// beginsWith reports whether a file begins with the bytes of a section.
func beginsWith(ctx context.Context, c *client.Client, path string, section *io.SectionReader) (bool, error) {
	f, err := c.Open(ctx, path)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }() // it was only read
	step := min(section.Size(), 1<<20)
	got, want := make([]byte, step), make([]byte, step)
	for left := section.Size(); left > 0; left -= step {
		n := min(left, step)
		if _, err := io.ReadFull(section, want[:n]); err != nil {
			return false, err
		}
		if _, err := io.ReadFull(f.WithContext(ctx), got[:n]); err != nil || !bytes.Equal(got[:n], want[:n]) {
			return false, err
		}
	}
	return true, nil
}
