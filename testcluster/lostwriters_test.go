package testcluster

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// An append was stored twice if its client repeated it after a decode had lost the writers' table.
func TestAppendRepeatedAfterItsRecordIsLost(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{Chunkservers: 3}, func(w *codedCluster) {
		w.policy = client.Policy{Code: client.Code{Data: 2, Parity: 1}, LessRedundancy: true}
		f, record := w.create(codedLength), pattern(100, 99)
		first := w.layout(f).GetVersion()
		// send appends a byte, which opens the tail, and then sends a request to append the record.
		send := func(request, firstVersion uint64) error {
			return w.change(w.c, f, func(file *client.File) error {
				w.must(second(file.Append(w.ctx, []byte("x"))))
				l := w.layout(f)
				ctx, cancel := context.WithCancel(w.ctx)
				defer cancel()
				stream, err := w.chunkClient(l.servers[0]).Write(ctx)
				w.must(err)
				w.must(stream.Send(&dfsv1.WriteFrame{Data: record, Header: &dfsv1.WriteHeader{
					Tag: 1, Chunk: l.GetChunk(), Version: l.GetVersion(), Kind: dfsv1.MutationKind_APPEND, Length: int64(len(record)),
					Writer: 77, Request: request, AppendCrc: dfs.CRC(record), FirstVersion: firstVersion,
				}}))
				ack, err := stream.Recv()
				return errors.Join(err, dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText()), second(file.Append(w.ctx, []byte("y"))))
			})
		}
		w.must(send(1, 0))
		w.code(f)

		l := w.layout(f)
		row := (codedLength/dfs.BlockSize+1)*dfs.BlockSize - l.GetStripe().GetFragmentBytes() // that of the state
		w.damage(f, l, 0, row)
		w.must(w.disk(l.servers[1]).Corrupt(logFile(l.log), func(b []byte) { b[bytes.Index(b, record)+dfs.BlockSize] ^= 1 }))
		if err := send(1, first); !errors.Is(err, dfserr.ErrDuplicate) {
			w.t.Errorf("the repeated append returns %v", err)
		}
		w.must(send(2, w.layout(f).GetVersion()))
		f.want = slices.Concat(f.want, []byte("x"), record, []byte("yxyx"), record, []byte("y"))
		w.wantLost(f, row)
	})
}
