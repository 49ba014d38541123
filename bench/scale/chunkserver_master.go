package main

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	dfsv1 "dfs/proto/dfs/v1"
)

// stubInterval is a tenth of a real master's heartbeat interval, to shorten the measurement.
const stubInterval = 50 * time.Millisecond

// stubMaster answers the heartbeats of one chunkserver, and counts what its reports list.
type stubMaster struct {
	dfsv1.UnimplementedClusterServer
	wantReport atomic.Bool // the next reply asks for a report
	beats      chan int64  // gets the replica count of a heartbeat, if a receiver is waiting
	reports    chan int    // gets the number of ascending ids in each report
}

// Heartbeat implements dfsv1.ClusterServer.
func (m *stubMaster) Heartbeat(stream grpc.BidiStreamingServer[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply]) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if len(req.GetDisks()) > 0 { // otherwise the store is not open yet
			select {
			case m.beats <- req.GetChunks():
			default:
			}
		}
		if err := stream.Send(&dfsv1.HeartbeatReply{
			ClusterId: 1, Index: 1, Number: req.GetNumber(), Sound: true, ReportChunks: m.wantReport.Swap(false),
			IntervalMs: stubInterval.Milliseconds(), ServingLeaseMs: 2000, WriteLeaseMs: 30_000,
		}); err != nil {
			return err
		}
	}
}

// ReportChunks implements dfsv1.ClusterServer.
func (m *stubMaster) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	listed, last := 0, uint64(0)
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		for _, id := range part.GetChunks() {
			if id > last {
				listed, last = listed+1, id
			}
		}
	}
	select {
	case m.reports <- listed:
		return stream.SendAndClose(&dfsv1.ChunkReportReply{})
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}
