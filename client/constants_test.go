package client

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// The exported constants are written as values, because users cannot look up the names of internal
// packages. They must equal the values that the servers use.
func TestConstantsMatchTheServers(t *testing.T) {
	for name, pair := range map[string][2]any{
		"ACLOwner":         {ACLOwner, permission.ACLOwner},
		"ACLUser":          {ACLUser, permission.ACLUser},
		"ACLOwnerGroup":    {ACLOwnerGroup, permission.ACLOwnerGroup},
		"ACLGroup":         {ACLGroup, permission.ACLGroup},
		"ACLMask":          {ACLMask, permission.ACLMask},
		"ACLOther":         {ACLOther, permission.ACLOther},
		"MaxACLEntries":    {MaxACLEntries, permission.MaxACLEntries},
		"Immutable":        {Immutable, namespace.Immutable},
		"AppendOnly":       {AppendOnly, namespace.AppendOnly},
		"NoDump":           {NoDump, namespace.NoDump},
		"NoAtime":          {NoAtime, namespace.NoAtime},
		"MaxBatch":         {MaxBatch, dfs.BatchMax},
		"MaxBatchBytes":    {MaxBatchBytes, dfs.BatchBytes},
		"MaxBatchRewrites": {MaxBatchRewrites, dfs.BatchRewrites},
		"InlineMax":        {InlineMax, dfs.InlineMax},
		"MaxRecord":        {MaxRecord, dfs.FrameSize - recordHeader},
		"MaxWatched":       {MaxWatched, dfs.WatchMax},
		"NameValid":        {NameValid, dfs.NameValid},
		"RootInode":        {RootInode, dfs.RootInode},
		"SnapshotDirName":  {SnapshotDirName, dfs.SnapshotDir},
		"KindKey":          {KindKey, KeyKind(dfsv1.KeyKind_KEY_KIND_KEY)},
		"KindToken":        {KindToken, KeyKind(dfsv1.KeyKind_KEY_KIND_TOKEN)},
		"KindCode":         {KindCode, KeyKind(dfsv1.KeyKind_KEY_KIND_CODE)},
		"DiffCreated":      {DiffCreated, DiffKind(dfsv1.SnapshotChange_CREATED)},
		"DiffDeleted":      {DiffDeleted, DiffKind(dfsv1.SnapshotChange_DELETED)},
		"DiffModified":     {DiffModified, DiffKind(dfsv1.SnapshotChange_MODIFIED)},
		"DiffRenamed":      {DiffRenamed, DiffKind(dfsv1.SnapshotChange_RENAMED)},
	} {
		if pair[0] != pair[1] {
			t.Errorf("%s is %#v, but the servers use %#v", name, pair[0], pair[1])
		}
	}
}
