package statefile

import (
	"bytes"
	"testing"
)

// A process may die while it adds or removes a blob, so any of its records may be missing.
func TestBlobIsWholeOrMissing(t *testing.T) {
	for _, length := range []int{1, 16, 17, 40} {
		want := []byte("0123456789abcdefghijklmnopqrstuvwxyzABCD")[:length]
		f := &File{}
		if err := f.format(); err != nil {
			t.Fatal(err)
		}
		table := f.Table(Kind{Number: 1, Values: 3})
		whole := table.AddBlob(want)
		for missing := range whole {
			table.Remove(table.AddBlob(want)[missing])
		}
		var got []byte
		for _, b := range table.Blobs {
			got = append(got, b...)
		}
		if n := len(table.Records()); !bytes.Equal(got, want) || n != len(whole) {
			t.Errorf("the table has %q in %d records, want %q in %d", got, n, want, len(whole))
		}
	}
}
