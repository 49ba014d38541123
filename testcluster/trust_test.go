package testcluster

import (
	"bytes"
	"testing"
	"time"

	"dfs/client"
)

// An answer that says where the bytes of a file are is as old as the question. Here it is held up
// on its way, and meanwhile another client writes to the file behind: that write has returned and
// is in no replica yet, so who goes by the old answer misses it.
func TestLateLocations(t *testing.T) {
	t.Run("open file", func(t *testing.T) { lateLocations(t, false) })
	t.Run("whole file", func(t *testing.T) { lateLocations(t, true) })
}

func lateLocations(t *testing.T, whole bool) {
	withCaches(t, func(w *cached) {
		size := 64 << 10
		before, after := pattern(size, 1), pattern(size, 2)
		writer, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, true)
		w.must(err)
		_, err = writer.WriteAt(before, 0)
		w.must(err)
		w.must(writer.Close())
		time.Sleep(7 * time.Second) // until nobody has asked about the file lately
		w.warm()
		var reader *client.File
		if !whole {
			reader, _, err = w.a.OpenFile(w.ctx, nobody, w.file, true, false) // under the lease on its attributes: the master is not told
			w.must(err)
		}

		w.cl.Net.SetDelay(MasterHost, w.hostA, 100*time.Millisecond)
		got, read := make([]byte, size), make(chan error, 1)
		go func() {
			var err error
			if whole {
				got, err = w.clientA.ReadFile(w.ctx, "/d/f")
			} else {
				_, err = reader.ReadAt(got, 0)
			}
			read <- err
		}()
		time.Sleep(50 * time.Millisecond)
		w.cl.Net.Pause(w.hostA) // with the answer on its way
		asked := time.Now()
		writer, _, err = w.b.OpenFile(w.ctx, nobody, w.file, true, true)
		w.must(err)
		time.Sleep(time.Until(asked.Add(6100 * time.Millisecond))) // until the master takes the answer for forgotten
		_, err = writer.WriteBehindAt(before, 0)                   // asks for the right to write behind
		w.must(err)
		w.must(writer.Land(w.ctx))
		for i := range w.cl.Chunkservers() {
			w.cl.Net.SetDelay(ClientHost(1), ChunkserverHost(i), 300*time.Millisecond)
		}
		begun := time.Now()
		_, err = writer.WriteBehindAt(after, 0)
		w.must(err)
		if took := time.Since(begun); took > 0 {
			t.Errorf("the other client has not written behind: it took %v", took)
		}
		w.cl.Net.SetDelay(MasterHost, w.hostA, 0)
		w.cl.Net.Resume(w.hostA)
		w.must(<-read)
		if !bytes.Equal(got, after) {
			t.Errorf("a write that had returned was not read (but what was there before: %v)", bytes.Equal(got, before))
		}
		w.must(writer.Close())
		if !whole {
			w.must(reader.Close())
		}
	})
}
