package method

import (
	"sync"

	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// The roles of package auth, which imports this one.
const (
	master      = "master"
	chunkserver = "chunkserver"
	client      = "client"
	admin       = "admin"
	monitor     = "monitor"
)

// table has a row for each method.
var table = sync.OnceValue(func() map[string]*row {
	var (
		clients      = []string{client, admin}
		observers    = []string{client, admin, monitor}
		admins       = []string{admin}
		provisioners = []string{admin, Provisioners}
		chunkservers = []string{chunkserver}
		masters      = []string{master}

		always, reads  = is(true), is(NeedsRead)
		toWrite, toUse = is(permission.Write), is(AnyAccess)
	)
	return map[string]*row{
		// Sessions.
		dfsv1.Master_OpenSession_FullMethodName:  {roles: clients, needs: reads, mutates: always},
		dfsv1.Master_CloseSession_FullMethodName: {roles: clients, needs: reads, mutates: always},
		dfsv1.Master_KeepAlive_FullMethodName:    {roles: clients, inodes: walks(keepAliveInodes)},

		// Reading the namespace.
		dfsv1.Master_GetAttr_FullMethodName:   {roles: clients, needs: reads, audit: logs(auditGetAttr)},
		dfsv1.Master_ReadDir_FullMethodName:   {roles: clients, needs: reads, audit: logs(auditReadDir)},
		dfsv1.Master_GetXattr_FullMethodName:  {roles: clients, needs: reads, audit: logs(auditGetXattr)},
		dfsv1.Master_ListXattr_FullMethodName: {roles: clients, needs: reads, audit: atRef("listxattr")},
		dfsv1.Master_Summary_FullMethodName:   {roles: clients, needs: reads, audit: atRef("summary")},
		dfsv1.Master_Watch_FullMethodName:     {roles: clients, needs: reads, slot: NoSlot},

		// Changing the namespace.
		dfsv1.Master_Create_FullMethodName: {
			roles: clients, mutates: always, grows: always, audit: withPerm(logs(auditCreate)),
			written: dataLen, echoes: true,
		},
		dfsv1.Master_Remove_FullMethodName: {roles: clients, mutates: always, audit: withPerm(logs(auditRemove))},
		dfsv1.Master_Rename_FullMethodName: {
			roles: clients, mutates: always, grows: always, audit: withPerm(logs(auditRename)),
			inodes: walks(func(r *dfsv1.RenameRequest, fn InodeFunc) { refs(fn, r.GetOldParent(), r.GetNewParent()) }),
		},
		dfsv1.Master_Link_FullMethodName: {
			roles: clients, mutates: always, grows: always, audit: withPerm(logs(auditLink)),
			inodes: walks(func(r *dfsv1.LinkRequest, fn InodeFunc) { refs(fn, r.GetTarget()) }),
		},
		dfsv1.Master_SetAttr_FullMethodName: {roles: clients, mutates: always, grows: always, audit: withPerm(logs(auditSetAttr))},
		dfsv1.Master_Truncate_FullMethodName: {
			roles: clients, mutates: always, openFile: toWrite, audit: withPerm(atRef("truncate")),
			inodes: walks(truncateInodes),
		},
		dfsv1.Master_SetXattr_FullMethodName:    {roles: clients, mutates: always, grows: always, audit: withPerm(atRef("setxattr"))},
		dfsv1.Master_RemoveXattr_FullMethodName: {roles: clients, mutates: always, audit: withPerm(atRef("removexattr"))},
		dfsv1.Master_Batch_FullMethodName: { // audited change by change
			roles: clients, needs: writesIf(batchChanges), mutates: of(batchChanges), grows: of(batchGrows),
			parts: of(batchParts), written: of(batchWritten),
		},
		dfsv1.Master_ChangeNames_FullMethodName: { // refused and audited change by change
			roles: clients, needs: reads, mutates: always, parts: of(writeBackParts), written: of(writeBackWritten),
		},
		// The leader authorizes and audits intents when it commits them.
		dfsv1.Master_Witness_FullMethodName:      {roles: clients, mutates: always, parts: of(witnessParts)},
		dfsv1.Master_StoreContent_FullMethodName: {roles: clients, mutates: always},
		dfsv1.Master_Accessed_FullMethodName: { // a read-only client's access times are dropped
			roles: clients, needs: reads, mutates: always, inodes: walks(accessedInodes),
		},

		// Open files.
		dfsv1.Master_Open_FullMethodName: {
			roles: clients, needs: writesIf((*dfsv1.OpenRequest).GetWrite), openFile: of(inheritedAccess), audit: logs(auditOpen),
		},
		dfsv1.Master_Close_FullMethodName: {roles: clients, needs: reads},
		dfsv1.Master_WriteInline_FullMethodName: {
			roles: clients, mutates: always, grows: always, openFile: toWrite, written: dataLen,
			inodes: walks(func(r *dfsv1.WriteInlineRequest, fn InodeFunc) { fn(r.Inode, &r.Permit) }),
		},
		dfsv1.Master_GetChunks_FullMethodName: {
			roles: clients, needs: writesIf((*dfsv1.GetChunksRequest).GetForWrite),
			openFile: toWriteIf((*dfsv1.GetChunksRequest).GetForWrite),
			inodes:   walks(getChunksInodes),
		},
		dfsv1.Master_AddChunk_FullMethodName: {
			roles: clients, mutates: always, grows: always, openFile: toWrite,
			inodes: walks(func(r *dfsv1.AddChunkRequest, fn InodeFunc) { fn(r.Inode, &r.Permit) }),
		},
		dfsv1.Master_CommitLength_FullMethodName: {
			roles: clients, mutates: always, openFile: toWrite, audit: withPerm(logs(auditCommitLength)),
			closes: of(func(r *dfsv1.CommitLengthRequest) bool { return r.GetRename() == nil }),
			inodes: walks(commitLengthInodes),
		},
		dfsv1.Master_ReportFailure_FullMethodName: {roles: []string{client, admin, chunkserver}, needs: reads},

		// Locks.
		dfsv1.Master_Lock_FullMethodName: {
			roles: clients, mutates: always, closes: of((*dfsv1.LockRequest).GetUnlock),
			needs:    of(func(r *dfsv1.LockRequest) Needs { return lockNeeds(r.GetLock(), r.GetUnlock()) }),
			openFile: toWriteIf(func(r *dfsv1.LockRequest) bool { return r.GetLock().GetGuard() && !r.GetUnlock() }),
			locks:    of(func(r *dfsv1.LockRequest) bool { return !r.GetUnlock() }),
			inodes:   walks(func(r *dfsv1.LockRequest, fn InodeFunc) { fn(r.Inode, &r.Permit) }),
		},
		dfsv1.Master_AwaitLock_FullMethodName: {
			roles: clients, slot: NoSlot, openFile: toUse,
			needs:  of(func(r *dfsv1.AwaitLockRequest) Needs { return lockNeeds(r.GetLock(), r.GetLeave()) }),
			locks:  of(func(r *dfsv1.AwaitLockRequest) bool { return !r.GetLeave() }),
			inodes: walks(func(r *dfsv1.AwaitLockRequest, fn InodeFunc) { fn(r.Inode, &r.Permit) }),
		},
		dfsv1.Master_GetLock_FullMethodName: {
			roles: clients, needs: reads, openFile: toUse, locks: always,
			inodes: walks(func(r *dfsv1.GetLockRequest, fn InodeFunc) { fn(r.Inode, &r.Permit) }),
		},

		// Snapshots. The handlers decide who may take, delete and rename one.
		dfsv1.Master_CreateSnapshot_FullMethodName: {roles: clients, mutates: always, grows: always, audit: logs(auditCreateSnapshot)},
		dfsv1.Master_DeleteSnapshot_FullMethodName: {roles: clients, mutates: always, audit: logs(auditDeleteSnapshot)},
		dfsv1.Master_RenameSnapshot_FullMethodName: {roles: clients, mutates: always, audit: logs(auditRenameSnapshot)},
		dfsv1.Master_AdoptChunks_FullMethodName: {
			roles: clients, mutates: always, grows: always, openFile: toWrite, audit: logs(auditAdoptChunks),
			inodes: walks(func(r *dfsv1.AdoptChunksRequest, fn InodeFunc) { fn(r.Inode, &r.Permit); refs(fn, r.GetSource()) }),
		},
		dfsv1.Master_ListSnapshots_FullMethodName:     {roles: clients, needs: reads, audit: atRef("listsnapshots")},
		dfsv1.Master_MeasureSnapshots_FullMethodName:  {roles: clients, needs: reads, audit: atRef("measuresnapshots")},
		dfsv1.Master_ListSnapshotDirs_FullMethodName:  {roles: clients, needs: reads},
		dfsv1.Master_DiffSnapshots_FullMethodName:     {roles: clients, needs: reads, audit: logs(auditDiffSnapshots)},
		dfsv1.Master_AllowSnapshots_FullMethodName:    {roles: admins, audit: logs(auditAllowSnapshots)},
		dfsv1.Master_ScheduleSnapshots_FullMethodName: {roles: admins, audit: logs(auditScheduleSnapshots)},

		// Mirrors. A promotion must work even while the masters' disks are nearly full.
		dfsv1.Master_ChangeMirror_FullMethodName: {roles: admins, mutates: always, audit: logs(auditChangeMirror)},
		dfsv1.Master_ListMirrors_FullMethodName:  {roles: clients, needs: reads},

		// Expiry. The state machine decides who may set a rule.
		dfsv1.Master_SetExpiry_FullMethodName: {
			roles: clients, mutates: always, audit: logs(auditSetExpiry),
			grows: of(func(r *dfsv1.SetExpiryRequest) bool { return len(r.GetClauses()) > 0 }),
		},
		dfsv1.Master_ListExpiry_FullMethodName: {roles: clients, needs: reads},
		dfsv1.Master_PlanExpiry_FullMethodName: {roles: clients, needs: reads, audit: logs(auditPlanExpiry)},

		// Storage policies.
		dfsv1.Master_SetPolicy_FullMethodName:    {roles: admins, audit: logs(auditSetPolicy)},
		dfsv1.Master_GetPolicy_FullMethodName:    {roles: clients, needs: reads, audit: atRef("getpolicy")},
		dfsv1.Master_ListPolicies_FullMethodName: {roles: admins},
		dfsv1.Master_PolicyStatus_FullMethodName: {roles: admins},

		// Keys. Those of a read-only client are read-only too.
		dfsv1.Master_MakeKey_FullMethodName:   {roles: clients, needs: reads, audit: aboutKey("makekey")},
		dfsv1.Master_ListKeys_FullMethodName:  {roles: clients, needs: reads},
		dfsv1.Master_RemoveKey_FullMethodName: {roles: clients, needs: reads, audit: aboutKey("removekey")},
		dfsv1.Master_CheckKey_FullMethodName:  {roles: clients, needs: reads},
		dfsv1.Master_KeepKeys_FullMethodName:  {roles: clients, needs: reads, slot: GatewayPoll},

		dfsv1.Master_CheckSignature_FullMethodName: {roles: clients, needs: reads},

		// Reports.
		dfsv1.Master_StatFs_FullMethodName:        {roles: observers, needs: reads},
		dfsv1.Master_ClusterReport_FullMethodName: {roles: observers, needs: reads, slot: GatewayPoll},
		dfsv1.Master_ListMasters_FullMethodName:   {roles: observers, needs: reads, slot: GatewayPoll},
		dfsv1.Master_Fsck_FullMethodName:          {roles: clients, needs: reads, audit: atRef("fsck")},

		// Administration. Queries are not audited.
		dfsv1.Master_ForgetServer_FullMethodName:  {roles: admins, audit: logs(auditForgetServer)},
		dfsv1.Master_DrainServer_FullMethodName:   {roles: admins, audit: logs(auditDrainServer)},
		dfsv1.Master_Rebalance_FullMethodName:     {roles: admins, audit: logs(auditRebalance)},
		dfsv1.Master_Revert_FullMethodName:        {roles: admins, audit: logs(auditRevert)},
		dfsv1.Master_ListLosses_FullMethodName:    {roles: admins},
		dfsv1.Master_ClearLosses_FullMethodName:   {roles: admins, audit: atRef("clearlosses")},
		dfsv1.Master_ListClients_FullMethodName:   {roles: clients, needs: reads}, // The handlers admit only some gateways.
		dfsv1.Master_ListOpenFiles_FullMethodName: {roles: clients, needs: reads},
		dfsv1.Master_ListSettings_FullMethodName:  {roles: admins},
		dfsv1.Master_SetSettings_FullMethodName:   {roles: admins, audit: logs(auditSetSettings)},
		dfsv1.Master_SetQuota_FullMethodName:      {roles: provisioners, audit: logs(auditSetQuota)},
		dfsv1.Master_ListQuotas_FullMethodName:    {roles: admins},
		dfsv1.Master_RemoveMaster_FullMethodName:  {roles: admins, audit: logs(auditRemoveMaster)},
		dfsv1.Master_HandOver_FullMethodName:      {roles: admins, audit: logs(auditHandOver)},
		dfsv1.Master_Backup_FullMethodName:        {roles: admins, audit: logs(auditBackup)},
		dfsv1.Master_MakeToken_FullMethodName:     {roles: provisioners, audit: logs(auditMakeToken)},
		dfsv1.Master_ListTokens_FullMethodName:    {roles: provisioners},
		dfsv1.Master_RevokeToken_FullMethodName:   {roles: admins, audit: logs(auditRevokeToken)},
		dfsv1.Master_ListMembers_FullMethodName:   {roles: admins},
		dfsv1.Master_Expel_FullMethodName:         {roles: admins, audit: logs(auditExpel)},

		dfsv1.Members_Join_FullMethodName:  {roles: []string{Newcomers}, audit: logs(auditJoin)}, // needs a token
		dfsv1.Members_Renew_FullMethodName: {roles: []string{Newcomers}},                         // needs a certificate, which may have expired

		dfsv1.Cluster_Heartbeat_FullMethodName:     {roles: chunkservers},
		dfsv1.Cluster_ReportChunks_FullMethodName:  {roles: chunkservers},
		dfsv1.Cluster_ReportListing_FullMethodName: {roles: chunkservers},
		dfsv1.Cluster_AcquireLease_FullMethodName:  {roles: chunkservers},
		dfsv1.Cluster_ReplicaCopied_FullMethodName: {roles: chunkservers},
		dfsv1.Cluster_Announce_FullMethodName:      {roles: masters, slot: NoSlot},
		dfsv1.Cluster_Ping_FullMethodName:          {roles: chunkservers, slot: NoSlot},
		dfsv1.Cluster_Survey_FullMethodName:        {roles: masters, slot: NoSlot},

		dfsv1.Cluster_CollectIntents_FullMethodName:    {roles: masters, slot: NoSlot},
		dfsv1.Cluster_ReportUnreachable_FullMethodName: {roles: clients, slot: NoSlot},

		dfsv1.Chunk_Write_FullMethodName:           {roles: clients},
		dfsv1.Chunk_ReadPlan_FullMethodName:        {roles: clients},
		dfsv1.Chunk_Digest_FullMethodName:          {roles: clients},
		dfsv1.Chunk_Sync_FullMethodName:            {roles: []string{client, admin, master}},
		dfsv1.Chunk_Read_FullMethodName:            {roles: []string{client, admin, chunkserver}},
		dfsv1.Chunk_Stat_FullMethodName:            {roles: []string{client, admin, chunkserver, master}},
		dfsv1.Chunk_Forward_FullMethodName:         {roles: chunkservers},
		dfsv1.Chunk_Prepare_FullMethodName:         {roles: chunkservers},
		dfsv1.Chunk_CatchUp_FullMethodName:         {roles: chunkservers},
		dfsv1.Chunk_FetchLog_FullMethodName:        {roles: chunkservers},
		dfsv1.Chunk_ReadHeaders_FullMethodName:     {roles: chunkservers},
		dfsv1.Chunk_Committed_FullMethodName:       {roles: chunkservers},
		dfsv1.Chunk_ProbeLink_FullMethodName:       {roles: chunkservers},
		dfsv1.Chunk_ConfirmSync_FullMethodName:     {roles: chunkservers},
		dfsv1.Chunk_Left_FullMethodName:            {roles: chunkservers},
		dfsv1.Chunk_ComputeFragment_FullMethodName: {roles: chunkservers},
		dfsv1.Chunk_ReadFragment_FullMethodName:    {roles: chunkservers},
		dfsv1.Chunk_Probe_FullMethodName:           {roles: masters},
		dfsv1.Chunk_Activate_FullMethodName:        {roles: masters},
		dfsv1.Chunk_CopyReplica_FullMethodName:     {roles: masters},
		dfsv1.Chunk_DeleteReplicas_FullMethodName:  {roles: masters},
		dfsv1.Chunk_MeasureReplica_FullMethodName:  {roles: masters},
		dfsv1.Chunk_SyncChunks_FullMethodName:      {roles: masters},
		dfsv1.Chunk_StatReplicas_FullMethodName:    {roles: masters},
		dfsv1.Chunk_DescribeStripe_FullMethodName:  {roles: masters},
		dfsv1.Chunk_BuildFragment_FullMethodName:   {roles: masters},
		dfsv1.Chunk_DecodeChunk_FullMethodName:     {roles: masters},
		dfsv1.Chunk_RenewReplica_FullMethodName:    {roles: masters},

		dfsv1.AccessRecords_StoreAccess_FullMethodName: {roles: masters},
		dfsv1.AccessRecords_LoadAccess_FullMethodName:  {roles: masters},

		// Each call on this stream is checked separately.
		"/dfs.rpc.Calls/Carry": {roles: []string{master, chunkserver, client, admin, monitor}},

		// These reveal only whether the server works.
		"/grpc.health.v1.Health/Check": {roles: []string{Anybody}},
		"/grpc.health.v1.Health/List":  {roles: []string{Anybody}},
		"/grpc.health.v1.Health/Watch": {roles: []string{Anybody}},
	}
})
