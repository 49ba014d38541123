package client

// Admin manages a cluster, and the policies of its directories. [Client.Admin] returns it. Its
// methods are safe for concurrent use. By subject, they are:
//
//   - State: [Admin.ClusterReport], [Admin.Fsck], [Admin.Chunks].
//   - Clients: [Admin.Clients], [Admin.OpenFiles].
//   - Settings: [Admin.Settings], [Admin.SetSettings], [Admin.TrashInterval].
//   - Chunkservers: [Admin.DrainChunkserver], [Admin.CancelDrain], [Admin.RemoveChunkserver],
//     [Admin.Rebalance], [Admin.CancelRebalance].
//   - Masters: [Admin.Masters], [Admin.ProbeMaster], [Admin.TransferLeadership],
//     [Admin.RemoveMaster].
//   - Members: [Admin.Members], [Admin.RevokeMember], [Admin.CreateJoinToken], [Admin.JoinTokens],
//     [Admin.RevokeJoinToken].
//   - Quotas: [Admin.SetQuota], [Admin.Quotas], [Admin.QuotasAbove].
//   - History: [Admin.ScheduleHistory], [Admin.DeleteHistory], [Admin.AllSnapshotDirs].
//   - Snapshots: [Admin.AllowSnapshots], [Admin.ScheduleSnapshots], [Admin.SnapshotDirs],
//     [Admin.MeasureSnapshots], [Admin.DeleteSnapshot], [Admin.ShadowingEntries],
//     [Admin.MetadataRestoredSince].
//   - Expiry: [Admin.SetExpiry], [Admin.ResumeExpiry], [Admin.RemoveExpiry], [Admin.ExpiryRule],
//     [Admin.ExpiryRules].
//   - Storage policies: [Admin.SetPolicy], [Admin.UnsetPolicy], [Admin.PolicyAt], [Admin.Policies],
//     [Admin.PolicyStatus].
//   - Mirrors: [Admin.Mirrors], [Admin.Mirror], [Admin.AddMirror], [Admin.OpenMirrorRound],
//     [Admin.FinishMirrorRound], [Admin.FailMirrorRound], [Admin.StopMirror],
//     [Admin.PromoteMirror], [Admin.DemoteMirror], [Admin.RemoveMirror],
//     [Admin.FinishPartialRound], [Admin.PromoteMirrorWith].
//   - Data loss: [Admin.Losses], [Admin.ClearLosses], [Admin.RevertFile], [Admin.RevertTree],
//     [Admin.GiveUpChunk].
//
// # Permissions
//
// An Admin has the identity of its Client, and no more rights. The leader checks each call. Only an
// administrator may change servers, members, settings, quotas and storage policies, or accept data
// loss. The calls about a directory's snapshots and expiry say what its owner may do.
// [TokenOptions.Provisioner] gives a client a few of these rights below one directory.
//
// # Refusals
//
// The leader refuses an order that is unsafe or impossible in the cluster's present state, such as
// the removal of a chunkserver that still has replicas. The error then matches [ErrRefused], and
// errors.As finds a [*RefusedError] with the reason. That includes a setting whose value the
// leader does not accept. Other errors keep their own sentinels: a drain in safe mode fails with
// [ErrSafeMode], and revoking the last administrator with [ErrInvalid].
//
// # Dry runs
//
// A call that has a dry run takes options with the field DryRun. With it, the call changes nothing,
// and returns what it would do, or its refusal.
type Admin struct{ c *Client }

// Admin returns the API for administration. It makes no call, and grants no permission.
func (c *Client) Admin() Admin { return Admin{c} }

// RefusedError is the leader's refusal of an order of [Admin]. It matches [ErrRefused].
type RefusedError struct {
	Reason string // for people: why the leader has refused, and what to do
}

func (e *RefusedError) Error() string { return e.Reason }

func (e *RefusedError) Unwrap() error { return ErrRefused }

// orRefusal returns the error of a call, or else the refusal in its reply.
func orRefusal(reply interface{ GetRefusal() string }, err error) error {
	if err == nil && reply.GetRefusal() != "" {
		return &RefusedError{Reason: reply.GetRefusal()}
	}
	return err
}
