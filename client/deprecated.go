package client

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"dfs/internal/auth"
)

// This file keeps programs working that were written for earlier releases. Each name forwards to
// its replacement. Only internal/compat uses them.

// refusalText separates a refusal from other errors, as the deprecated calls return them.
func refusalText(err error) (refusal string, _ error) {
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		return refused.Reason, nil
	}
	return "", err
}

// ClusterReport calls Admin.ClusterReport.
//
// Deprecated: Use [Admin.ClusterReport].
func (c *Client) ClusterReport(ctx context.Context) (*ClusterReport, error) {
	return c.Admin().ClusterReport(ctx)
}

// Chunks calls Admin.Chunks.
//
// Deprecated: Use [Admin.Chunks].
func (c *Client) Chunks(ctx context.Context, path string) ([]ChunkInfo, error) {
	return c.Admin().Chunks(ctx, path)
}

// Fsck calls Admin.Fsck.
//
// Deprecated: Use [Admin.Fsck].
func (c *Client) Fsck(ctx context.Context, path string, each func(Finding) error) (*FsckTotals, error) {
	return c.Admin().Fsck(ctx, path, FsckOptions{}, each)
}

// FsckWith calls Admin.Fsck.
//
// Deprecated: Use [Admin.Fsck].
func (c *Client) FsckWith(ctx context.Context, path string, o FsckOptions, each func(Finding) error) (*FsckTotals, error) {
	return c.Admin().Fsck(ctx, path, o, each)
}

// ForgetServer calls Admin.RemoveChunkserver, and returns a refusal as text.
//
// Deprecated: Use [Admin.RemoveChunkserver].
func (c *Client) ForgetServer(ctx context.Context, id ServerID) (refusal string, err error) {
	return refusalText(c.Admin().RemoveChunkserver(ctx, id, RemoveChunkserverOptions{}))
}

// MayForgetServer is a dry run of ForgetServer.
//
// Deprecated: Use [Admin.RemoveChunkserver] with DryRun.
func (c *Client) MayForgetServer(ctx context.Context, id ServerID) (refusal string, err error) {
	return refusalText(c.Admin().RemoveChunkserver(ctx, id, RemoveChunkserverOptions{DryRun: true}))
}

// DrainServer starts, plans or cancels a drain, and returns a refusal as text.
//
// Deprecated: Use [Admin.DrainChunkserver] or [Admin.CancelDrain].
func (c *Client) DrainServer(ctx context.Context, id ServerID, action MoveAction) (plan MovePlan, refusal string, err error) {
	if action == MoveCancel {
		err = c.Admin().CancelDrain(ctx, id)
	} else {
		plan, err = c.Admin().DrainChunkserver(ctx, id, DrainOptions{DryRun: action == MovePreview})
	}
	refusal, err = refusalText(err)
	return plan, refusal, err
}

// Rebalance starts, plans or cancels rebalancing. fullest and emptiest are the present usage.
//
// Deprecated: Use [Admin.Rebalance] or [Admin.CancelRebalance].
func (c *Client) Rebalance(ctx context.Context, action MoveAction) (plan MovePlan, fullest, emptiest int, err error) {
	if action == MoveCancel {
		return MovePlan{}, 0, 0, c.Admin().CancelRebalance(ctx)
	}
	p, err := c.Admin().Rebalance(ctx, RebalanceOptions{DryRun: action == MovePreview})
	return p.MovePlan, p.FullestNow, p.EmptiestNow, err
}

// MoveAction selects what DrainServer and Rebalance do.
//
// Deprecated: Use [DrainOptions] and [RebalanceOptions].
type MoveAction uint8

// The actions.
//
// Deprecated: Use [DrainOptions], [RebalanceOptions], [Admin.CancelDrain] and
// [Admin.CancelRebalance].
const (
	MoveBegin   MoveAction = iota // starts moving replicas
	MovePreview                   // changes nothing, and only returns the plan
	MoveCancel                    // stops moving replicas
)

// Revert calls Admin.RevertFile, and reports refusals only in the chunks.
//
// Deprecated: Use [Admin.RevertFile].
func (c *Client) Revert(ctx context.Context, path string, plan bool) (all []Reverted, err error) {
	all, err = c.Admin().RevertFile(ctx, path, RevertOptions{DryRun: plan})
	_, err = refusalText(err)
	return all, err
}

// GiveUp calls Admin.GiveUpChunk, and returns a refusal as text.
//
// Deprecated: Use [Admin.GiveUpChunk].
func (c *Client) GiveUp(ctx context.Context, chunk ChunkID, plan bool) (awaited []Remnant, refusal string, err error) {
	awaited, err = c.Admin().GiveUpChunk(ctx, chunk, GiveUpOptions{DryRun: plan})
	refusal, err = refusalText(err)
	return awaited, refusal, err
}

// ListMasters calls Admin.Masters.
//
// Deprecated: Use [Admin.Masters].
func (c *Client) ListMasters(ctx context.Context) (all []MasterInfo, err error) {
	return c.Admin().Masters(ctx)
}

// ProbeMaster calls Admin.ProbeMaster.
//
// Deprecated: Use [Admin.ProbeMaster].
func (c *Client) ProbeMaster(ctx context.Context, addr string) (leads bool, err error) {
	return c.Admin().ProbeMaster(ctx, addr)
}

// RemoveMaster calls Admin.RemoveMaster, and returns a refusal as text.
//
// Deprecated: Use [Admin.RemoveMaster].
func (c *Client) RemoveMaster(ctx context.Context, name string) (refusal string, err error) {
	return refusalText(c.Admin().RemoveMaster(ctx, name, RemoveMasterOptions{}))
}

// ReplaceMaster is RemoveMaster for one of three masters whose vote passes to a fourth.
//
// Deprecated: Use [Admin.RemoveMaster] with Replace.
func (c *Client) ReplaceMaster(ctx context.Context, name string) (refusal string, err error) {
	return refusalText(c.Admin().RemoveMaster(ctx, name, RemoveMasterOptions{Replace: true}))
}

// HandOver calls Admin.TransferLeadership, and returns a refusal as text.
//
// Deprecated: Use [Admin.TransferLeadership].
func (c *Client) HandOver(ctx context.Context, name string) (refusal string, err error) {
	return refusalText(c.Admin().TransferLeadership(ctx, name))
}

// MakeToken calls Admin.CreateJoinToken.
//
// Deprecated: Use [Admin.CreateJoinToken].
func (c *Client) MakeToken(ctx context.Context, role, name string, life time.Duration, joins int) (token string, err error) {
	return c.Admin().CreateJoinToken(ctx, TokenOptions{Role: role, Name: name, Life: life, Joins: joins})
}

// MakeClientToken returns a join token that admits one client, which may act for users.
//
// Deprecated: Use [Admin.CreateJoinToken].
func (c *Client) MakeClientToken(ctx context.Context, name string, users Users, life time.Duration) (token string, err error) {
	return c.Admin().CreateJoinToken(ctx, TokenOptions{Role: string(auth.Client), Name: name, Life: life, Joins: 1, Users: &users})
}

// MakeTokenWith calls Admin.CreateJoinToken.
//
// Deprecated: Use [Admin.CreateJoinToken].
func (c *Client) MakeTokenWith(ctx context.Context, o TokenOptions) (token string, err error) {
	return c.Admin().CreateJoinToken(ctx, o)
}

// Tokens calls Admin.JoinTokens.
//
// Deprecated: Use [Admin.JoinTokens].
func (c *Client) Tokens(ctx context.Context) (tokens []Token, err error) {
	return c.Admin().JoinTokens(ctx)
}

// RevokeToken calls Admin.RevokeJoinToken.
//
// Deprecated: Use [Admin.RevokeJoinToken].
func (c *Client) RevokeToken(ctx context.Context, id string) (token Token, err error) {
	return c.Admin().RevokeJoinToken(ctx, id)
}

// Members calls Admin.Members.
//
// Deprecated: Use [Admin.Members].
func (c *Client) Members(ctx context.Context) (members []Member, err error) {
	return c.Admin().Members(ctx)
}

// Expel calls Admin.RevokeMember.
//
// Deprecated: Use [Admin.RevokeMember].
func (c *Client) Expel(ctx context.Context, role, name string) error {
	return c.Admin().RevokeMember(ctx, role, name)
}

// Settings calls Admin.Settings.
//
// Deprecated: Use [Admin.Settings].
func (c *Client) Settings(ctx context.Context) ([]Setting, error) { return c.Admin().Settings(ctx) }

// TrashInterval calls Admin.TrashInterval.
//
// Deprecated: Use [Admin.TrashInterval].
func (c *Client) TrashInterval(ctx context.Context) (time.Duration, error) {
	return c.Admin().TrashInterval(ctx)
}

// SetSettings calls Admin.SetSettings, and returns a refusal as text.
//
// Deprecated: Use [Admin.SetSettings].
func (c *Client) SetSettings(ctx context.Context, values map[string]string) (refusal string, err error) {
	return refusalText(c.Admin().SetSettings(ctx, values))
}

// SetQuota calls Admin.SetQuota.
//
// Deprecated: Use [Admin.SetQuota].
func (c *Client) SetQuota(ctx context.Context, path string, change QuotaChange) error {
	return c.Admin().SetQuota(ctx, path, change)
}

// Quotas calls Admin.Quotas.
//
// Deprecated: Use [Admin.Quotas].
func (c *Client) Quotas(ctx context.Context) (all []Quota, err error) { return c.Admin().Quotas(ctx) }

// QuotasAbove calls Admin.QuotasAbove.
//
// Deprecated: Use [Admin.QuotasAbove].
func (c *Client) QuotasAbove(ctx context.Context, path string) ([]Quota, error) {
	return c.Admin().QuotasAbove(ctx, path)
}

// SnapshotDirs calls Admin.SnapshotDirs.
//
// Deprecated: Use [Admin.SnapshotDirs].
func (c *Client) SnapshotDirs(ctx context.Context) (all []SnapshotDir, err error) {
	return c.Admin().SnapshotDirs(ctx)
}

// AllowSnapshots calls Admin.AllowSnapshots.
//
// Deprecated: Use [Admin.AllowSnapshots].
func (c *Client) AllowSnapshots(ctx context.Context, dir string, allow bool) error {
	return c.Admin().AllowSnapshots(ctx, dir, allow)
}

// ScheduleSnapshots calls Admin.ScheduleSnapshots.
//
// Deprecated: Use [Admin.ScheduleSnapshots].
func (c *Client) ScheduleSnapshots(ctx context.Context, dir string, every time.Duration, keep int) error {
	return c.Admin().ScheduleSnapshots(ctx, dir, every, keep)
}

// RestoredSince calls Admin.MetadataRestoredSince.
//
// Deprecated: Use [Admin.MetadataRestoredSince].
func (c *Client) RestoredSince(s Snapshot) bool { return c.Admin().MetadataRestoredSince(s) }

// MeasureSnapshots calls Admin.MeasureSnapshots.
//
// Deprecated: Use [Admin.MeasureSnapshots].
func (c *Client) MeasureSnapshots(ctx context.Context, dir string) (SnapshotUsage, error) {
	return c.Admin().MeasureSnapshots(ctx, dir)
}

// HidingEntries calls Admin.ShadowingEntries.
//
// Deprecated: Use [Admin.ShadowingEntries].
func (c *Client) HidingEntries(ctx context.Context, name string) ([]string, error) {
	return c.Admin().ShadowingEntries(ctx, name)
}

// PlanDeleteSnapshot is a dry run of DeleteSnapshot.
//
// Deprecated: Use [Admin.DeleteSnapshot] with DryRun.
func (c *Client) PlanDeleteSnapshot(ctx context.Context, dir, name string) (freed int64, err error) {
	return c.Admin().DeleteSnapshot(ctx, dir, name, DeleteSnapshotOptions{DryRun: true})
}

// SetExpiry calls Admin.SetExpiry.
//
// Deprecated: Use [Admin.SetExpiry].
func (c *Client) SetExpiry(ctx context.Context, dir, user string, clauses ...ExpiryClause) error {
	return c.Admin().SetExpiry(ctx, dir, clauses, ExpiryOptions{TrashUser: user})
}

// PlanExpiry is a dry run of SetExpiry.
//
// Deprecated: Use [Admin.SetExpiry] with DryRun.
func (c *Client) PlanExpiry(ctx context.Context, dir string, clauses []ExpiryClause, fn func(ExpiringFile) bool) error {
	return c.Admin().SetExpiry(ctx, dir, clauses, ExpiryOptions{DryRun: true, OnDue: fn})
}

// RemoveExpiry calls Admin.RemoveExpiry.
//
// Deprecated: Use [Admin.RemoveExpiry].
func (c *Client) RemoveExpiry(ctx context.Context, dir string) error {
	return c.Admin().RemoveExpiry(ctx, dir)
}

// ResumeExpiry calls Admin.ResumeExpiry.
//
// Deprecated: Use [Admin.ResumeExpiry].
func (c *Client) ResumeExpiry(ctx context.Context, dir string) error {
	return c.Admin().ResumeExpiry(ctx, dir)
}

// ExpiryRules calls Admin.ExpiryRules.
//
// Deprecated: Use [Admin.ExpiryRules].
func (c *Client) ExpiryRules(ctx context.Context) (all []ExpiryRule, _ error) {
	return c.Admin().ExpiryRules(ctx)
}

// Expiry calls Admin.ExpiryRule.
//
// Deprecated: Use [Admin.ExpiryRule].
func (c *Client) Expiry(ctx context.Context, dir string) (rule ExpiryRule, _ error) {
	return c.Admin().ExpiryRule(ctx, dir)
}

// MakeKey calls AccessKeys.Create.
//
// Deprecated: Use [AccessKeys.Create].
func (c *Client) MakeKey(ctx context.Context, o KeyOptions) (_ Key, secret string, _ error) {
	return c.AccessKeys().Create(ctx, o)
}

// MakeKeyToken calls AccessKeys.CreateToken.
//
// Deprecated: Use [AccessKeys.CreateToken].
func (c *Client) MakeKeyToken(ctx context.Context, id string, life time.Duration) (_ Key, token string, _ error) {
	return c.AccessKeys().CreateToken(ctx, id, life)
}

// MakeCode calls AccessKeys.CreateSignInCode.
//
// Deprecated: Use [AccessKeys.CreateSignInCode].
func (c *Client) MakeCode(ctx context.Context) (code string, _ error) {
	return c.AccessKeys().CreateSignInCode(ctx)
}

// Keys calls AccessKeys.List.
//
// Deprecated: Use [AccessKeys.List].
func (c *Client) Keys(ctx context.Context, all bool) (keys []Key, _ error) {
	return c.AccessKeys().List(ctx, ListKeysOptions{AllUsers: all})
}

// RemoveKey calls AccessKeys.Revoke.
//
// Deprecated: Use [AccessKeys.Revoke].
func (c *Client) RemoveKey(ctx context.Context, id string) (Key, error) {
	return c.AccessKeys().Revoke(ctx, id)
}

// Gateways calls AccessKeys.Gateways.
//
// Deprecated: Use [AccessKeys.Gateways].
func (c *Client) Gateways(ctx context.Context) ([]string, error) { return c.AccessKeys().Gateways(ctx) }

// CreateUnnamed is CreateUnnamedFile with the default layout.
//
// Deprecated: Use [Client.CreateUnnamedFile].
func (c *Client) CreateUnnamed(ctx context.Context, dir string, perm fs.FileMode) (*File, error) {
	return c.CreateUnnamedFile(ctx, dir, perm, CreateOptions{})
}

// Pending calls Inodes.Pending.
//
// Deprecated: Use [Inodes.Pending].
func (c *Client) Pending() Pending { return c.Inodes().Pending() }

// Flush calls Inodes.SyncFS.
//
// Deprecated: Use [Inodes.SyncFS].
func (c *Client) Flush(ctx context.Context) error { return c.Inodes().SyncFS(ctx) }

// Contact calls Inodes.Contact.
//
// Deprecated: Use [Inodes.Contact].
func (c *Client) Contact() Contact { return c.Inodes().Contact() }

// LiveInode calls Inodes.LiveInode.
//
// Deprecated: Use [Inodes.LiveInode].
func (c *Client) LiveInode(inode InodeID) InodeID { return c.Inodes().LiveInode(inode) }

// WriteBehindAt calls LowLevelFile.WriteBackAt.
//
// Deprecated: Use [LowLevelFile.WriteBackAt].
func (f *File) WriteBehindAt(p []byte, off int64) (int, error) {
	return f.LowLevel().WriteBackAt(p, off)
}

// WriteNow calls LowLevelFile.TryWriteBackAt.
//
// Deprecated: Use [LowLevelFile.TryWriteBackAt].
func (f *File) WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error) {
	return f.LowLevel().TryWriteBackAt(p, off)
}

// Land calls LowLevelFile.Flush.
//
// Deprecated: Use [LowLevelFile.Flush].
func (f *File) Land(ctx context.Context) error { return f.LowLevel().Flush(ctx) }

// Unrecorded calls LowLevelFile.Unrecorded.
//
// Deprecated: Use [LowLevelFile.Unrecorded].
func (f *File) Unrecorded() bool { return f.LowLevel().Unrecorded() }

// SetAttrNow calls LowLevelFile.TrySetAttr.
//
// Deprecated: Use [LowLevelFile.TrySetAttr].
func (f *File) SetAttrNow(ctx context.Context, who Caller, change AttrChange, dated func(time.Time)) (_ Attr, ok bool) {
	return f.LowLevel().TrySetAttr(ctx, who, change, dated)
}

// Record calls LowLevelFile.Record.
//
// Deprecated: Use [LowLevelFile.Record].
func (f *File) Record(ctx context.Context, modifiedAt func() time.Time) error {
	return f.LowLevel().Record(ctx, modifiedAt)
}

// RecordAsync calls LowLevelFile.RecordAsync.
//
// Deprecated: Use [LowLevelFile.RecordAsync].
func (f *File) RecordAsync(ctx context.Context, modifiedAt func() time.Time) error {
	return f.LowLevel().RecordAsync(ctx, modifiedAt)
}

// CloseAsync calls LowLevelFile.CloseAsync.
//
// Deprecated: Use [LowLevelFile.CloseAsync].
func (f *File) CloseAsync(ctx context.Context, modifiedAt func() time.Time, closed func()) error {
	return f.LowLevel().CloseAsync(ctx, modifiedAt, closed)
}

// SyncOwn calls LowLevelFile.SyncOwnWrites.
//
// Deprecated: Use [LowLevelFile.SyncOwnWrites].
func (f *File) SyncOwn(ctx context.Context) error { return f.LowLevel().SyncOwnWrites(ctx) }

// HasHoles calls LowLevelFile.HasHoles.
//
// Deprecated: Use [LowLevelFile.HasHoles].
func (f *File) HasHoles() bool { return f.LowLevel().HasHoles() }

// Changes calls LowLevelFile.ChangeCount.
//
// Deprecated: Use [LowLevelFile.ChangeCount].
func (f *File) Changes() uint64 { return f.LowLevel().ChangeCount() }

// UnderLocks calls LowLevelFile.UnderLocks.
//
// Deprecated: Use [LowLevelFile.UnderLocks].
func (f *File) UnderLocks(ctx context.Context, change func(context.Context) error) error {
	return f.LowLevel().UnderLocks(ctx, change)
}

// MayChange returns ErrLocksLost if this client has lost locks on the file.
//
// Deprecated: Use [LowLevelFile.UnderLocks].
func (f *File) MayChange(ctx context.Context) error {
	return f.LowLevel().UnderLocks(ctx, func(context.Context) error { return nil })
}

// Leave calls LowLevelFile.Record.
//
// Deprecated: Use [LowLevelFile.Record].
func (f *File) Leave(ctx context.Context, modifiedAt func() time.Time) error {
	return f.LowLevel().Record(ctx, modifiedAt)
}

// Unsynced returns the chunks, by index in the file, that this client has written and not synced
// since.
//
// Deprecated: Sync covers them, through any File.
func (f *File) Unsynced() []int64 {
	return f.open.Unsynced()
}

// SyncChunks makes chunks durable that were written through other Files, as Sync does for those of
// this one. It skips indexes that have no chunk.
//
// Deprecated: Sync covers them.
func (f *File) SyncChunks(ctx context.Context, indexes []int64) error {
	for _, index := range indexes {
		if err := f.open.SyncChunk(ctx, index); err != nil {
			return pathErr("sync", f.name, err)
		}
	}
	return nil
}
