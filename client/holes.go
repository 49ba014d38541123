package client

import (
	"cmp"
	"context"
)

// EachData calls each for the parts of the file's bytes [off, end) that may hold something, in
// order; two of them may touch. All other bytes there are in holes: they were never written, or
// were punched, and read as zero. What was acknowledged before the call is found; of what is
// written during it any part may be. Where it cannot be learnt what a chunk holds, all of it
// counts. An error of each ends the search, and is returned as it is.
func (f *File) EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error {
	if err := f.useFor("seek", false); err != nil {
		return err
	}
	if err := checkSpan(off, end-off); err != nil {
		return pathErr("seek", f.name, err)
	}
	if err := f.Land(ctx); err != nil {
		return err
	}
	var own error // of each
	err := f.open.EachData(ctx, off, end, func(from, to int64) error {
		own = each(from, to)
		return own
	})
	return cmp.Or(own, pathErr("seek", f.name, err))
}

// Checksum returns the CRC-32C (Castagnoli) of a file's bytes, whatever its chunks are: what
// hash/crc32 gives for the same bytes anywhere. It does not read them, but joins the checksums that
// chunkservers keep; so it does not find a replica that has gone bad, either. Of a file that is
// written during the call it is of no use.
func (c *Client) Checksum(ctx context.Context, path string) (uint32, error) {
	f, err := c.Open(ctx, path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.WithContext(ctx).Close() }() // reads only
	return f.Checksum(ctx)
}

// Checksum is Client.Checksum for an open file.
func (f *File) Checksum(ctx context.Context) (uint32, error) {
	if err := f.useFor("checksum", false); err != nil {
		return 0, err
	}
	sum, err := f.open.Checksum(ctx)
	return sum, pathErr("checksum", f.name, err)
}
