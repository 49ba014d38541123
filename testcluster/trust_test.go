package testcluster

import (
	"bytes"
	"testing"
	"time"

	"dfs/client"
)

// A reply with chunk locations is only as fresh as its request. Here the reply is delayed while
// another client writes to the file in write-back mode. That write has returned but is in no
// replica yet, so a reader that trusted the old reply would miss it.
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
		time.Sleep(7 * time.Second) // until no client has asked about the file recently
		w.warm()
		var reader *client.File
		if !whole {
			reader, _, err = w.a.OpenFile(w.ctx, nobody, w.file, true, false) // under its cache lease, so the master does not know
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
		time.Sleep(time.Until(asked.Add(6100 * time.Millisecond))) // until the master assumes that the reply has expired
		_, err = writer.LowLevel().WriteBackAt(before, 0)          // requests the write delegation
		w.must(err)
		w.must(writer.LowLevel().Flush(w.ctx))
		for i := range w.cl.Chunkservers() {
			w.cl.Net.SetDelay(ClientHost(1), ChunkserverHost(i), 300*time.Millisecond)
		}
		begun := time.Now()
		_, err = writer.LowLevel().WriteBackAt(after, 0)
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
