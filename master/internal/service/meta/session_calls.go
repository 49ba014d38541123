package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls about sessions.

// OpenSession begins a session.
func (s *Service) OpenSession(ctx context.Context, r *dfsv1.OpenSessionRequest) (*dfsv1.OpenSessionReply, error) {
	if id := dfs.ClusterID(r.GetClusterId()); id != 0 && id != s.Cluster {
		return nil, dfserr.Errorf(dfserr.ErrWrongCluster, "the client expects cluster %s, but this is cluster %s", id, s.Cluster)
	}
	if len(r.GetClient()) > fsm.MaxClientText {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "client text of %d bytes, the limit is %d", len(r.GetClient()), fsm.MaxClientText)
	}
	if err := s.releases.CheckOpen(ctx, r); err != nil {
		return nil, err
	}
	member := ""
	if v := pki.PeerOf(ctx); v != nil {
		member = v.Holder()
	}
	if err := s.sessions.MayBegin(member); err != nil {
		return nil, err
	}
	// This works even on a nearly full disk, because a client needs a session to delete files.
	res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_OpenSession{OpenSession: &dfsv1.OpenSessionCommand{
		Client: r.GetClient(), Nonce: r.GetNonce(), TtlNs: s.sessionTTL.Nanoseconds(), Caches: r.GetCaches(), Member: member,
		Software: fmt.Sprintf("%.64s", r.GetSoftware()), Mirror: r.GetMirror(),
	}}})
	if err != nil {
		return nil, err
	}
	s.sessions.Add(dfs.SessionID(res.GetSession()), member)
	near := cmp.Or(dfs.ServerID(r.GetNearServer()), s.replicas.Fleet.ServerOn(rpc.CallerHost(ctx)))
	reply := &dfsv1.OpenSessionReply{
		Session: res.GetSession(), TtlMs: s.sessionTTL.Milliseconds(), ClusterId: uint64(s.Cluster), Index: res.GetIndex(),
		NearServer: uint64(near), NearRack: s.replicas.Fleet.Rack(near), Masters: s.MasterAddrs(), RestoredAt: s.replicas.RestoredAt,
		LocalUsers: pki.PeerOf(ctx).LocalUsers(),
	}
	if near == 0 && r.GetRack() != "" {
		if reply.RackServers = s.replicas.Fleet.InRack(r.GetRack()); len(reply.GetRackServers()) > 0 {
			reply.NearRack = r.GetRack()
		}
	}
	return reply, nil
}

// OpenOwnSession begins a session for a job of the leader, which must renew it in the session
// table. It belongs to a member that no client can be.
func (s *Service) OpenOwnSession(ctx context.Context, job string) (dfs.SessionID, error) {
	member := dfs.MemberName("leader", job)
	res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_OpenSession{OpenSession: &dfsv1.OpenSessionCommand{
		Client: member, TtlNs: s.sessionTTL.Nanoseconds(), Member: member,
	}}})
	if err != nil {
		return 0, err
	}
	id := dfs.SessionID(res.GetSession())
	s.sessions.Add(id, member)
	return id, nil
}

// CloseSession ends a session, and releases its handles. It releases its locks too, unless the
// request names an heir.
func (s *Service) CloseSession(ctx context.Context, r *dfsv1.CloseSessionRequest) (*dfsv1.CloseSessionReply, error) {
	ctx, release := s.Detach(ctx) // with very many locks, this outlasts the call's deadline
	defer release()
	if r.GetHeir() != 0 {
		return s.handOver(ctx, r)
	}
	index, err := s.endSession(ctx, dfs.SessionID(r.GetSession()), false)
	if err != nil {
		return nil, err
	}
	return &dfsv1.CloseSessionReply{Index: uint64(index)}, nil
}

// maxAnnounced bounds the handles that one session may announce: more than it may open.
const maxAnnounced = 2 * dfs.MaxOpen

// joinParts adds to r the handles of the messages that continue it. The leader must not act on a
// part, because it drops the handles that an announcement lacks.
func joinParts(r *dfsv1.KeepAliveRequest, next func() (*dfsv1.KeepAliveRequest, error)) error {
	for r.GetContinued() {
		part, err := next()
		if err != nil {
			return err
		}
		r.OpenInodes, r.OpenPermits = append(r.OpenInodes, part.GetOpenInodes()...), append(r.OpenPermits, part.GetOpenPermits()...)
		r.Opened, r.Continued = append(r.Opened, part.GetOpened()...), part.GetContinued()
		if max(len(r.GetOpenInodes()), len(r.GetOpenPermits()))+len(r.GetOpened()) > maxAnnounced {
			return dfserr.Errorf(dfserr.ErrTooBig, "session %d announces more than %d handles", r.GetSession(), maxAnnounced)
		}
	}
	return nil
}

// renewSession renews a session with each message of the stream. The first message lists the
// session's handles. For a caching client the stream also carries recalls.
func (s *Service) renewSession(stream grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]) error {
	var out keepAliveSender
	var refused []*dfsv1.BehindRight
	var masters []string   // the addresses last sent to the client
	var quotasAt time.Time // when the session's files were last compared with their quotas
	defer out.join()
	for first := true; ; first = false {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if s.Context().Err() != nil {
			return dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", s.Addr)
		}
		if first {
			if err := s.releases.CheckKeepAlive(stream.Context(), req); err != nil {
				return err
			}
		}
		id := dfs.SessionID(req.GetSession())
		if err := s.sessions.Renew(id); err != nil {
			return err
		}
		if first || req.GetStatus() != nil {
			s.sessions.SetStatus(id, rpc.CallerAddr(stream.Context()), req.GetStatus())
		}
		if err := s.Coherence.UpdateKernelNames(id, out.cache, dfs.Recast[dfs.InodeID](req.GetUnnamed()), dfs.Recast[dfs.InodeID](req.GetNamed()), time.Now()); err != nil {
			return err
		}
		if first {
			if err := s.announced(id, req.GetOpenInodes(), req.GetOpened()); err != nil {
				return err
			}
			out.start(stream, s, id, req.GetCache())
			if req.GetCache() != 0 {
				if out.wake, refused, err = s.Resume(stream.Context(), id, req.GetCache(), req.GetDirty()); err != nil {
					return err
				}
			}
		} else {
			s.sessions.OpenedLocally(id, req.GetOpened()) // before the code below releases their leases
		}
		for _, r := range req.GetCloses() {
			inode := dfs.InodeID(r.GetInode())
			if r.GetUnannounced() {
				inode = 0 // a handle with an unknown number was never counted
			}
			s.handleClosed(id, inode, r.GetWrite(), r.GetHandle())
		}
		s.sessions.CloseAnnounced(id, dfs.Recast[dfs.InodeID](req.GetClosedInodes()))
		s.Coherence.Returned(id, delegationIDs(req.GetEndedBehind()), time.Now())
		if out.cache != 0 {
			answer, err := s.Coherence.KeepAlive(id, out.cache, req.GetRecalled(), req.GetNumber() != 0, time.Now())
			if err != nil {
				return err
			}
			if !answer {
				continue
			}
		}
		// The reply extends the session and the client's trust in its cache, so the leadership must
		// be confirmed: any later term then begins after this point.
		if _, err := s.ReadBarrier(stream.Context()); err != nil {
			return err
		}
		if first {
			out.run()
		}
		sessions, _ := s.sessions.Counts()
		reply := &dfsv1.KeepAliveReply{
			TtlMs: s.sessionTTL.Milliseconds(), RenewSlowly: sessions > dfs.ManySessions,
			Number: req.GetNumber(), Refused: refused, Revoked: s.existing(refused), TimeNs: s.Now().UnixNano(), AsksNames: true,
			PowerFailedAt: s.replicas.PowerFailedAt(), Speculates: true,
			Witnesses: s.MultiMaster.Load() && !pki.PeerOf(stream.Context()).IsLocal(),
		}
		if now := s.MasterAddrs(); !slices.Equal(now, masters) {
			reply.Masters, masters = now, now
		}
		if time.Since(quotasAt) >= nearQuotaEvery {
			reply.NearQuota, quotasAt = s.nearQuota(id), time.Now()
		}
		if err := out.answer(reply); err != nil {
			return err
		}
		refused = nil
	}
}

// announced records a session's handles, including those that it has opened locally.
func (s *Service) announced(id dfs.SessionID, list []uint64, opened []*dfsv1.OpenedHandle) error {
	if n := len(list) + len(opened); n > maxAnnounced {
		return dfserr.Errorf(dfserr.ErrTooBig, "session %d announces %d handles, the limit is %d", id, n, maxAnnounced)
	}
	if err := s.sessions.Announce(id, dfs.Recast[dfs.InodeID](list), opened); err != nil {
		return err
	}
	if s.sessions.AllAnnounced() {
		s.gc.Wake()
	}
	return nil
}

// keepAliveSender sends the replies on one stream and, for a caching client, the recalls.
type keepAliveSender struct {
	stream grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]
	svc    *Service
	id     dfs.SessionID
	cache  uint64 // number of the stream; 0: the client does not cache
	wake   <-chan struct{}
	stop   chan struct{}
	wg     sync.WaitGroup

	mu sync.Mutex // held while sending
}

func (k *keepAliveSender) start(stream grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply], svc *Service, id dfs.SessionID, cache uint64) {
	k.stream, k.svc, k.id, k.cache, k.stop = stream, svc, id, cache, make(chan struct{})
}

// run starts sending recalls.
func (k *keepAliveSender) run() {
	if k.cache != 0 {
		k.wg.Go(k.sendRecalls)
	}
}

// join stops sending and waits for the goroutine.
func (k *keepAliveSender) join() {
	if k.stop != nil {
		close(k.stop)
		k.wg.Wait()
	}
}

func (k *keepAliveSender) answer(r *dfsv1.KeepAliveReply) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.stream.Send(r)
}

func (k *keepAliveSender) sendRecalls() {
	for {
		select {
		case <-k.wake:
		case <-k.stop:
			return
		}
		news := k.svc.Coherence.TakeNotifications(k.id, k.cache)
		var replies []*dfsv1.KeepAliveReply
		if len(news.Accesses) > 0 {
			r := &dfsv1.KeepAliveReply{}
			for _, a := range news.Accesses {
				r.Accesses = append(r.Accesses, &dfsv1.Access{Inode: uint64(a.Inode), AtNs: a.AtNs})
			}
			replies = append(replies, r)
		}
		if len(news.Delegations) > 0 {
			replies = append(replies, &dfsv1.KeepAliveReply{EndBehind: delegationsToProto(news.Delegations)})
		}
		if len(news.Names) > 0 {
			replies = append(replies, &dfsv1.KeepAliveReply{ForgetNames: dfs.Recast[uint64](news.Names)})
		}
		if news.Recall != 0 {
			replies = append(replies, &dfsv1.KeepAliveReply{Recall: dfs.Recast[uint64](news.Inodes), RecallNumber: news.Recall})
		}
		for _, r := range replies {
			if k.answer(r) != nil {
				return // the stream has ended, and with it the client's cache
			}
		}
	}
}
