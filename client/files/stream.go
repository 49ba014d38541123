package files

import (
	"context"

	"google.golang.org/grpc/mem"
)

// Stream writes whole buffers to a file without waiting for acknowledgements. It is not safe for
// concurrent use.
type Stream struct {
	f    *File
	sent []sentFrame // in order
}

// sentFrame is a frame on its way, and what is in it.
type sentFrame struct {
	*frame
	data mem.Buffer
}

// Stream returns a new one. The file's tail stays open until its End.
func (f *File) Stream() *Stream {
	f.streams.Add(1)
	return &Stream{f: f}
}

// End says that nothing more is sent.
func (s *Stream) End() { s.f.streams.Add(-1) }

// Abandon ends the attempts to send the frames that Reap has not seen, and reports whether there
// were any. As of any write that was given up, a fence keeps them from arriving after an unlock or
// a close.
func (s *Stream) Abandon() (some bool) {
	for _, fr := range s.sent {
		_, _ = fr.p.Wait(canceled) // nobody counts on it any more
		fr.data.Free()
	}
	some, s.sent = len(s.sent) > 0, nil
	return some
}

// Send sends the bytes of a buffer of the pool, which it takes over, to off. They lie within one
// frame.
func (s *Stream) Send(ctx context.Context, buf *[]byte, off int64) error {
	f, data := s.f, s.f.t.buffers.Own(buf)
	defer data.Free()
	// The change ends when the frame has left. Its Guard stays with it, and Reap sees its end.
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
		fr := newFrame(w, off/f.chunkSize, off%f.chunkSize, *buf)
		fr.m.Sync = f.toSync()
		data.Ref()
		if err := f.send(ctx, fr, data); err != nil {
			return err
		}
		data.Ref() // ours, should it have to be sent to another chunk
		s.sent = append(s.sent, sentFrame{fr, data})
		return nil
	})
}

// Reap takes note of acknowledged frames. With all it waits for every one, and until the master has
// what was written to the inode. lost says that the error is a frame's; after another one, Reap may
// be called again.
func (s *Stream) Reap(ctx context.Context, all bool) (lost bool, err error) {
	for len(s.sent) > 0 {
		fr := s.sent[0]
		select {
		case <-fr.p.Done():
		default:
			if !all {
				return false, nil
			}
			select {
			case <-fr.p.Done():
			case <-ctx.Done():
				return false, ctx.Err()
			}
		}
		s.sent = s.sent[1:]
		err := s.f.change(ctx, func(ctx context.Context) error { return s.f.follow(ctx, fr.frame, fr.data.ReadOnlyData()) })
		fr.data.Free()
		if err != nil {
			return true, err
		}
	}
	s.f.Changed()
	if all {
		err = s.f.AwaitInline(ctx, nil)
	}
	return false, err
}
