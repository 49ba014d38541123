package client

import (
	"context"
	"encoding/hex"
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/dirreport"
	dfsv1 "dfs/proto/dfs/v1"
)

// MasterInfo describes one of the cluster's masters, as the leader sees it.
type MasterInfo struct {
	ID       string
	Name     string // of its machine
	Addr     string // that clients dial
	Software string
	Level    int // the highest apply level that it supports; 0 if the leader does not report it
	Leads    bool
	// Votes says that it counts toward the quorum. A non-voter only replicates the log.
	Votes  bool
	Behind int64         // log entries by which it lags
	Silent time.Duration // time since its last message; negative if this leader has had none
	// Full says that its disk is nearly full. It does not lead while another master can.
	Full bool
	// Differs says that its metadata and settings have diverged from another master's. If two
	// masters agree, it is set only for the third.
	Differs bool
	// Only lists the members and machines that know no other master. Only a leader of release 0.8.0
	// or earlier reports them.
	Only []string
	// StateHash is the hash of its metadata at StateIndex, in hexadecimal; it is the same on every
	// master at the same index. Masters hash their metadata every 250 changes.
	StateIndex uint64
	StateHash  string
	// Last says that it is the only master left of a cluster that has had several.
	Last bool
	// AuditLog is "on", "off" or "failing". It is empty if the leader does not know.
	AuditLog string
	// Impaired is the evidence, in words, that it is slow or cut off. It is empty if there is none.
	Impaired string
	// Directories is empty if the leader does not know them.
	Directories []Directory
}

// Masters returns the masters of the cluster.
func (a Admin) Masters(ctx context.Context) (all []MasterInfo, err error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.ListMasters, &dfsv1.ListMastersRequest{})
	return MastersFrom(r), err
}

// MastersFrom is Admin.Masters for a process that embeds the leader, and so has its reply already.
func MastersFrom(r *dfsv1.ListMastersReply) (all []MasterInfo) {
	for _, m := range r.GetMasters() {
		all = append(all, MasterInfo{
			ID: dfs.ServerID(m.GetId()).String(), Name: m.GetName(), Addr: m.GetAddr(), Software: m.GetSoftware(), Leads: m.GetLeads(), Votes: m.GetVotes(),
			Behind: int64(m.GetBehind()), Silent: time.Duration(m.GetSilentMs()) * time.Millisecond,
			Full: m.GetFull(), Differs: m.GetDiffers(), Only: m.GetOnly(), Level: int(m.GetLevel()),
			StateIndex: m.GetStateIndex(), StateHash: hex.EncodeToString(m.GetStateHash()),
			Last: len(r.GetMasters()) == 1 && r.GetRemoved() > 1, AuditLog: m.GetAuditLog(), Impaired: m.GetImpaired(),
			Directories: dirreport.Directories(m.GetDirectories()),
		})
	}
	return all
}

// ProbeMaster asks the master at an address whether it is the leader. It works without a quorum,
// and does not retry: an error means that no master of this cluster answered there before ctx
// ended.
func (a Admin) ProbeMaster(ctx context.Context, addr string) (leads bool, err error) {
	if err = a.c.masters.Probe(ctx, addr); errors.Is(err, dfserr.ErrNotLeader) {
		return false, nil
	}
	return err == nil, err
}

// RemoveMasterOptions configures Admin.RemoveMaster.
type RemoveMasterOptions struct {
	// Replace passes the vote of one of three masters to a fourth. The removal is refused until the
	// fourth has joined and caught up.
	Replace bool
}

// RemoveMaster permanently removes a master, given by name, id or address. It returns ErrRefused if
// there is no such master, or it has to stay.
func (a Admin) RemoveMaster(ctx context.Context, name string, o RemoveMasterOptions) error {
	return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.RemoveMaster, &dfsv1.RemoveMasterRequest{Master: name, Replace: o.Replace}))
}

// TransferLeadership makes another master the leader: the one with the given name, id or address,
// or any if name is "". It returns ErrRefused if there is no such master, or it cannot lead.
func (a Admin) TransferLeadership(ctx context.Context, name string) error {
	return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.HandOver, &dfsv1.HandOverRequest{Master: name}))
}
