package fsm

import (
	"bytes"
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// A master of release 0.8.0 would stop at the field.
func TestLogLacksTheLeadersField(t *testing.T) {
	encode := func(unprivileged bool) []byte {
		header := &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Uid: 7, Unprivileged: unprivileged}}
		b, err := Encode(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Header: header}}})
		if err != nil || header.GetCaller().GetUnprivileged() != unprivileged {
			t.Fatalf("Encode has returned %v, and left the header %v", err, header)
		}
		return b
	}
	if with, without := encode(true), encode(false); !bytes.Equal(with, without) {
		t.Errorf("the entry is %x, want %x", with, without)
	}
}
