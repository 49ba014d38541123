package files

import (
	"context"

	"google.golang.org/grpc/mem"

	"dfs/client/internal/chunkio"
)

// Stream writes whole buffers to a file without waiting for acknowledgements. It is not safe for
// concurrent use.
type Stream struct {
	f     *File
	sent  []sentFrame // in order
	bytes int64       // payload of sent
}

// sentFrame is a frame in flight, with its data.
type sentFrame struct {
	*frame
	data mem.Buffer
}

// Stream returns a new Stream. The file's tail stays open until End is called.
func (f *File) Stream() *Stream {
	f.streams.Add(1)
	return &Stream{f: f}
}

// End marks the end of the Stream's writes.
func (s *Stream) End() { s.f.streams.Add(-1) }

// Abandon stops retrying the frames that Reap has not collected, and reports whether there were
// any. As with any abandoned write, a fence keeps them from taking effect after an unlock or a
// close.
func (s *Stream) Abandon() (some bool) {
	for _, fr := range s.sent {
		_, _ = fr.p.Wait(canceled) // a canceled wait abandons the mutation
		fr.data.Free()
	}
	some, s.sent, s.bytes = len(s.sent) > 0, nil, 0
	if some {
		s.f.gaveUp()
	}
	return some
}

// Send writes a pooled buffer at off, and takes ownership of it. The bytes must lie within one
// frame.
func (s *Stream) Send(ctx context.Context, buf *[]byte, off int64) error {
	f, data := s.f, s.f.t.buffers.Own(buf)
	defer data.Free()
	// The change ends once the frame is sent. The frame keeps its Guard, and Reap gets its outcome.
	return f.change(ctx, func(ctx context.Context) error {
		f.Changed()
		if done, err := f.writeInlineAt(ctx, *buf, off); done || err != nil {
			f.Changed()
			return err
		}
		w, err := f.writer(ctx, off/f.chunkSize)
		if err != nil {
			return err
		}
		if err := s.admit(ctx, off, int64(len(*buf))); err != nil {
			return err
		}
		fr := newFrame(w, off/f.chunkSize, off%f.chunkSize, *buf)
		fr.m.Sync = f.toSync()
		data.Ref()
		if err := f.send(ctx, fr, data); err != nil {
			return err
		}
		data.Ref() // kept in case the frame must be resent to another chunk
		s.sent = append(s.sent, sentFrame{fr, data})
		s.bytes += fr.m.Len
		return nil
	})
}

// admit is File.admit. If it must ask the leader, it first waits for the frames in flight, whose
// outcomes it leaves to Reap.
func (s *Stream) admit(ctx context.Context, off, n int64) error {
	if s.f.admits(off+n, false) {
		return nil
	}
	for _, fr := range s.sent {
		select {
		case <-fr.p.Done():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return s.f.admit(ctx, off, n)
}

// Reap collects acknowledged frames, and waits for them while there are too many. With all, it
// waits for every frame and for the commit of inline writes. lost is true if the error is a
// frame's. After any other error, Reap may be called again.
func (s *Stream) Reap(ctx context.Context, all bool) (lost bool, err error) {
	for len(s.sent) > 0 {
		fr := s.sent[0]
		select {
		case <-fr.p.Done():
		default:
			// Without the limit, the frames of all later chunks would pile up behind a stalled one.
			if !all && s.bytes < chunkio.MaxWriteWindow {
				return false, nil
			}
			select {
			case <-fr.p.Done():
			case <-ctx.Done():
				return false, ctx.Err()
			}
		}
		s.sent, s.bytes = s.sent[1:], s.bytes-fr.m.Len
		err := s.f.change(ctx, func(ctx context.Context) error { return s.f.follow(ctx, fr.frame, fr.data.ReadOnlyData()) })
		fr.data.Free()
		if err != nil {
			s.f.gaveUp() // change may have failed before it called follow
			return true, err
		}
	}
	s.f.Changed()
	if all {
		err = s.f.AwaitInline(ctx, nil)
	}
	return false, err
}
