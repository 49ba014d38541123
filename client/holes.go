package client

import (
	"cmp"
	"context"
)

// EachData calls each, in order, for the ranges of [off, end) that may hold data. Ranges may be
// adjacent. All other bytes are in holes: they were never written or have been punched, and read as
// zeros. EachData finds everything acknowledged before the call, and may find any part of
// concurrent writes. If it cannot learn what a chunk holds, it reports the whole chunk. An error
// from each stops the search, and is returned unwrapped.
func (f *File) EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error {
	if err := f.useFor("seek", false); err != nil {
		return err
	}
	if err := checkSpan(off, end-off); err != nil {
		return pathErr("seek", f.name, err)
	}
	if err := f.LowLevel().Flush(ctx); err != nil {
		return err
	}
	var own error // from each
	err := f.open.Confirmed(ctx, func() error {
		return f.open.EachData(ctx, off, end, func(from, to int64) error {
			own = each(from, to)
			return own
		})
	})
	return cmp.Or(own, pathErr("seek", f.name, err))
}

// Checksum returns the CRC-32C (Castagnoli) of a file's bytes. The result does not depend on the
// chunk layout, and equals that of hash/crc32. Checksum combines the checksums that chunkservers
// store instead of reading the data, so it does not detect a corrupt replica. The result is
// meaningless if the file is written during the call. Equal checksums do not prove that two files
// are equal; see File.Digest.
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
	var sum uint32
	err := f.open.Confirmed(ctx, func() (err error) {
		sum, err = f.open.Checksum(ctx)
		return err
	})
	return sum, pathErr("checksum", f.name, err)
}

// Digest returns a SHA-256 digest that is equal for two files exactly if their bytes are, whatever
// their chunk sizes and holes. It is not the SHA-256 of the whole file, and is not meant to be
// stored. The chunkservers read and hash the data; if none of them answers, the client does.
// The result is meaningless if the file is written during the call.
func (f *File) Digest(ctx context.Context) ([32]byte, error) {
	if err := f.useFor("digest", false); err != nil {
		return [32]byte{}, err
	}
	if err := f.LowLevel().Flush(ctx); err != nil {
		return [32]byte{}, err
	}
	var sum [32]byte
	err := f.open.Confirmed(ctx, func() (err error) {
		sum, err = f.open.Digest(ctx)
		return err
	})
	return sum, pathErr("digest", f.name, err)
}
