package client

import (
	"context"
	"encoding/hex"
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// MasterInfo is one of the cluster's masters, as their leader knows it.
type MasterInfo struct {
	ID       string
	Name     string // of its machine
	Addr     string // that clients dial
	Software string
	Leads    bool
	// Votes: it counts for a majority. One that does not copies what the others have.
	Votes  bool
	Behind int64         // commands that it lacks
	Silent time.Duration // since it was heard last; negative: not by this leader
	// Full: its disk is nearly full. It does not lead while another can.
	Full bool
	// Differs: its names and settings are not those of another one.
	Differs bool
	// Only are members and machines whose programs know no other master, because they are of an
	// earlier build. They wait while another one leads.
	Only []string
	// StateHash is the hash of its metadata at StateIndex, in hexadecimal; it is the same on every
	// master at the same index. Masters hash their metadata every 250 changes.
	StateIndex uint64
	StateHash  string
	// Last: it is the only master left of a cluster that has had several.
	Last bool
}

// ListMasters returns the masters of the cluster.
func (c *Client) ListMasters(ctx context.Context) (all []MasterInfo, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ListMasters, &dfsv1.ListMastersRequest{})
	for _, m := range r.GetMasters() {
		all = append(all, MasterInfo{
			ID: dfs.ServerID(m.GetId()).String(), Name: m.GetName(), Addr: m.GetAddr(), Software: m.GetSoftware(), Leads: m.GetLeads(), Votes: m.GetVotes(),
			Behind: int64(m.GetBehind()), Silent: time.Duration(m.GetSilentMs()) * time.Millisecond, Full: m.GetFull(), Differs: m.GetDiffers(), Only: m.GetOnly(),
			StateIndex: m.GetStateIndex(), StateHash: hex.EncodeToString(m.GetStateHash()),
			Last: len(r.GetMasters()) == 1 && r.GetRemoved() > 1,
		})
	}
	return all, err
}

// ProbeMaster asks the master at an address whether it is the leader. It works without a quorum,
// and does not retry: an error means that no master of this cluster answered there before ctx
// ended.
func (c *Client) ProbeMaster(ctx context.Context, addr string) (leads bool, err error) {
	if err = c.masters.Probe(ctx, addr); errors.Is(err, dfserr.ErrNotLeader) {
		return false, nil
	}
	return err == nil, err
}

// RemoveMaster ends the membership of a master for good; it is named by name, id or address.
// Refusal says why it stays, and what to do. Only administrators may.
func (c *Client) RemoveMaster(ctx context.Context, name string) (refusal string, err error) {
	return c.removeMaster(ctx, &dfsv1.RemoveMasterRequest{Master: name})
}

// ReplaceMaster is RemoveMaster for one of three whose vote goes to a fourth. It is refused until
// that one has joined, and is up to date.
func (c *Client) ReplaceMaster(ctx context.Context, name string) (refusal string, err error) {
	return c.removeMaster(ctx, &dfsv1.RemoveMasterRequest{Master: name, Replace: true})
}

func (c *Client) removeMaster(ctx context.Context, req *dfsv1.RemoveMasterRequest) (refusal string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.RemoveMaster, req)
	return r.GetRefusal(), err
}

// HandOver makes another master the leader, "" any; otherwise it is as RemoveMaster.
func (c *Client) HandOver(ctx context.Context, name string) (refusal string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.HandOver, &dfsv1.HandOverRequest{Master: name})
	return r.GetRefusal(), err
}
