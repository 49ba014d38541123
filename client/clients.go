package client

import (
	"context"
	"time"

	"dfs/internal/meter"
	dfsv1 "dfs/proto/dfs/v1"
)

// ClientInfo describes the session of a mount, a gateway or another program.
type ClientInfo struct {
	Session uint64
	Name    string // its [Config.Name]
	Member  string // its login, such as "client/ws1"; empty in a cluster without certificates
	Release string // empty for release 0.5.0 and earlier
	Began   time.Time
	Address string        // its IP address; empty until it has reached the present leader
	Silence time.Duration // since the leader has heard from it; up to ten seconds is normal

	OpenFiles, LockedFiles, AwaitedLocks int64

	// The client reports the remaining fields itself. The rates are per second, and describe a
	// recent period of five to ten seconds.
	Machine       string // its host name
	MountPoint    string
	Calls         float64    // to the masters
	Read, Written float64    // bytes from and to chunkservers
	Users         []UserLoad // the eight busiest users of a mount or a gateway, in that order, or the one user of another program
}

// UserLoad is what one User asks of a mount or a gateway per second: Requests, and bytes Read and
// Written. User is a name, or a user id in decimal.
type UserLoad = meter.UserLoad

// Clients calls each for every session, the oldest first. An error from each stops it. Only an
// administrator may call it.
func (a Admin) Clients(ctx context.Context, each func(ClientInfo) error) error {
	for after, more := uint64(0), true; more; {
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListClients, &dfsv1.ListClientsRequest{Caller: a.c.caller, After: after})
		if err != nil {
			return pathErr("clients", "/", err)
		}
		for _, s := range reply.GetSessions() {
			if err := each(clientInfoOf(s)); err != nil {
				return err
			}
			after = s.GetId()
		}
		more = reply.GetMore()
	}
	return nil
}

func clientInfoOf(s *dfsv1.ListClientsReply_Session) ClientInfo {
	status := s.GetStatus()
	info := ClientInfo{
		Session: s.GetId(), Name: s.GetClient(), Member: s.GetMember(), Release: s.GetSoftware(), Began: time.Unix(0, s.GetCreatedAtNs()),
		Address: s.GetAddress(), Silence: time.Duration(s.GetSilentMs()) * time.Millisecond,
		OpenFiles: s.GetOpenFiles(), LockedFiles: s.GetLockedFiles(), AwaitedLocks: s.GetAwaitedLocks(),
		Machine: status.GetMachine(), MountPoint: string(status.GetMountPoint()),
		Calls: status.GetCalls(), Read: status.GetRead(), Written: status.GetWritten(),
	}
	for _, u := range status.GetUsers() {
		info.Users = append(info.Users, UserLoad{User: u.GetName(), Requests: u.GetRequests(), Read: u.GetRead(), Written: u.GetWritten()})
	}
	return info
}

// ReportUsers makes the client tell the leader about its busiest users, for [Admin.Clients]. It is
// for programs that serve others. The client calls busiest every five to ten seconds, which must
// return the users in that order, and must not block.
func (c *Client) ReportUsers(busiest func() []UserLoad) { c.busiestUsers.Store(&busiest) }

// traffic implements masters.Traffic.
type traffic struct{ c *Client }

func (t traffic) Transferred() (read, written int64) { return t.c.files.Chunks.Transferred() }

func (t traffic) Users() ([]UserLoad, bool) {
	if busiest := t.c.busiestUsers.Load(); busiest != nil {
		return (*busiest)(), true
	}
	return nil, false
}
