package chunks

import "testing"

func TestOnlyAcknowledgedChunksAreBorn(t *testing.T) {
	x := newFixture(t)
	written, empty := x.add(0, 0), x.add(1, 0)
	x.add(2, 0)
	counts := []Count{{Chunk: written.Chunk, Length: 1}, {Chunk: empty.Chunk}, {Chunk: 99, Length: 1}}
	wantErr(t, Acknowledged(x.m, &File{Inode: written.Record.Inode + 1}, counts), nil)
	if x.record(0).Born {
		t.Error("the writer of another file has marked a chunk")
	}
	wantErr(t, Acknowledged(x.m, &File{Inode: written.Record.Inode}, counts), nil)
	for index := range int64(3) {
		if born := x.record(index).Born; born != (index == 0) {
			t.Errorf("chunk %d is born: %v", index, born)
		}
	}
	x.check()
}
