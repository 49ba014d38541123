package objects

import (
	"context"

	"dfs/gateway/internal/s3/s3err"
)

// A file that is being overwritten in place holds parts of two versions, and a log does not. The
// master does not say how a writer writes, so only the file's length tells the two apart.

// maxWriterWaits bounds the waits for a file that differs from a log only by a new time. That may
// come from a close, but a log also gets one at another client's stat, and at the next write.
const maxWriterWaits = 3

// OpenToRead is Open for a request that needs the bytes. If the file may be half overwritten, it
// waits until the file is closed or grows.
func (b Bucket) OpenToRead(ctx context.Context, key string) (*Content, error) {
	first, err := b.Open(ctx, key)
	if err != nil || !first.mayBeMixed() {
		return first, err
	}
	c, seen := first, growth{last: first.state}
	reopen := func() (bool, error) {
		next, err := b.open(ctx, key)
		if err != nil {
			return false, err
		}
		c.Close(ctx)
		c = next
		return !c.mayBeMixed() || seen.showsLog(c.state), nil
	}
	for wait := 1; ; wait++ {
		ready, err := poll(ctx, b.writerWait(), reopen)
		if err == nil && c.writing() {
			c.ExpectWrites(ctx)
		}
		switch {
		case err != nil:
		case ready || c.mayBeIdleLog(first):
			return c, nil
		case wait < maxWriterWaits && !c.hasUploadedSize() && (c.Size > first.Size || c.ETag == first.ETag):
			first = c
			continue
		default:
			err = s3err.New(s3err.ServiceUnavailable, "Another client is overwriting the object's file in place. Try again when it has closed the file.")
		}
		c.Close(ctx)
		return nil, err
	}
}

// growth follows the length of a file while a request waits.
type growth struct {
	last  state
	grown bool // at the last change of the length
}

// showsLog takes the file's next state, and reports whether the file grows as a log does. Growth
// across a close must repeat, as it does if a program opens its log for each line. Otherwise one
// writer may have extended the file, and the next may be overwriting it.
func (g *growth) showsLog(now state) (isLog bool) {
	if now.attr.Size != g.last.attr.Size {
		grown := now.attr.Size > g.last.attr.Size
		isLog, g.grown = grown && (g.grown || now.sameTimes(&g.last)), grown
	}
	g.last = now
	return isLog
}

func (c *Content) hasUploadedSize() bool { return c.stored.etag != "" && c.stored.size == c.Size }

// mayBeMixed reports whether a writer has changed the file, and has not evidently made it longer.
func (c *Content) mayBeMixed() bool {
	firstWriter := c.stored.etag != "" && c.stored.mtime == c.attr.Mtime.UnixNano() // since the upload
	if c.hasUploadedSize() {
		return c.writing() || c.hasWriter && !firstWriter // Each write to an inline file sets the time.
	}
	return c.writing() && (!firstWriter || c.Size < c.stored.size)
}

// mayBeIdleLog reports whether a file has not changed since it was first opened, and may have grown
// before that. A writer that has paused in an overwrite looks the same, but refusing both would
// make every slow log unreadable.
func (c *Content) mayBeIdleLog(first *Content) bool {
	return !c.hasUploadedSize() && c.sameTimes(&first.state) && (c.ETag == first.ETag || c.Size > maxSummedBytes)
}
