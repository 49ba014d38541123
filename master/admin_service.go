package master

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/master/backup"
	"dfs/master/internal/access/keys"
	"dfs/master/internal/service/admin"
	"dfs/master/internal/service/clients"
	"dfs/master/internal/service/group"
	"dfs/master/internal/service/losses"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The methods of masterService for administration and keys.

func (s masterService) ForgetServer(ctx context.Context, r *dfsv1.ForgetServerRequest) (*dfsv1.ForgetServerReply, error) {
	return forwardDirect(ctx, s.Master, r, adminOf, (*admin.Service).ForgetServer)
}

func (s masterService) DrainServer(ctx context.Context, r *dfsv1.DrainServerRequest) (*dfsv1.DrainServerReply, error) {
	return forwardDirect(ctx, s.Master, r, adminOf, (*admin.Service).DrainServer)
}

func (s masterService) Rebalance(ctx context.Context, r *dfsv1.RebalanceRequest) (*dfsv1.RebalanceReply, error) {
	return forwardDirect(ctx, s.Master, r, adminOf, (*admin.Service).Rebalance)
}

func (s masterService) Revert(ctx context.Context, r *dfsv1.RevertRequest) (*dfsv1.RevertReply, error) {
	return forward(ctx, s.Master, r, adminOf, (*admin.Service).Revert)
}

func (s masterService) ListLosses(ctx context.Context, r *dfsv1.ListLossesRequest) (*dfsv1.ListLossesReply, error) {
	return forward(ctx, s.Master, r, lossesOf, (*losses.Service).ListLosses)
}

func (s masterService) ClearLosses(ctx context.Context, r *dfsv1.ClearLossesRequest) (*dfsv1.ClearLossesReply, error) {
	return forward(ctx, s.Master, r, lossesOf, (*losses.Service).ClearLosses)
}

func (s masterService) ListClients(ctx context.Context, r *dfsv1.ListClientsRequest) (*dfsv1.ListClientsReply, error) {
	return forwardDirect(ctx, s.Master, r, clientsOf, (*clients.Service).ListClients)
}

func (s masterService) ListOpenFiles(ctx context.Context, r *dfsv1.ListOpenFilesRequest) (*dfsv1.ListOpenFilesReply, error) {
	return forwardDirect(ctx, s.Master, r, clientsOf, (*clients.Service).ListOpenFiles)
}

func (s masterService) ListSettings(ctx context.Context, r *dfsv1.ListSettingsRequest) (*dfsv1.ListSettingsReply, error) {
	return forwardDirect(ctx, s.Master, r, adminOf, (*admin.Service).ListSettings)
}

func (s masterService) SetSettings(ctx context.Context, r *dfsv1.SetSettingsRequest) (*dfsv1.SetSettingsReply, error) {
	reply, err := forwardDirect(ctx, s.Master, r, adminOf, (*admin.Service).SetSettings)
	for _, v := range r.GetValues() {
		if conf.Spelled(v.GetName()) == schema.BackupRecipients && reply.GetRefusal() == "" {
			return reply, s.awaitAccessRecord(ctx, err)
		}
	}
	return reply, err
}

func (s masterService) SetQuota(ctx context.Context, r *dfsv1.SetQuotaRequest) (*dfsv1.SetQuotaReply, error) {
	return forward(ctx, s.Master, r, adminOf, (*admin.Service).SetQuota)
}

func (s masterService) ListQuotas(ctx context.Context, r *dfsv1.ListQuotasRequest) (*dfsv1.ListQuotasReply, error) {
	return forwardDirect(ctx, s.Master, r, adminOf, (*admin.Service).ListQuotas)
}

// Backup streams a backup of the current state, or records that the caller has stored one.
func (s masterService) Backup(r *dfsv1.BackupRequest, stream grpc.ServerStreamingServer[dfsv1.BackupReply]) error {
	l, err := s.lead()
	if err != nil {
		return err
	}
	if r.GetStored() != 0 {
		now := time.Now()
		return s.dir.RecordBackup(backup.Kept{Index: dfs.Index(r.GetStored()), Time: now}, now)
	}
	if r.GetKeep() {
		return l.admin.KeepBackup(stream)
	}
	return l.admin.SendBackup(r, stream)
}

func (s masterService) MakeKey(ctx context.Context, r *dfsv1.MakeKeyRequest) (*dfsv1.MakeKeyReply, error) {
	return forwardDirect(ctx, s.Master, r, keysOf, (*keys.Service).MakeKey)
}

func (s masterService) ListKeys(ctx context.Context, r *dfsv1.ListKeysRequest) (*dfsv1.ListKeysReply, error) {
	return forwardDirect(ctx, s.Master, r, keysOf, (*keys.Service).ListKeys)
}

func (s masterService) RemoveKey(ctx context.Context, r *dfsv1.RemoveKeyRequest) (*dfsv1.RemoveKeyReply, error) {
	reply, err := forwardDirect(ctx, s.Master, r, keysOf, (*keys.Service).RemoveKey)
	if reply.GetKey().GetKind() != dfsv1.KeyKind_KEY_KIND_KEY { // a restore ends all tokens anyway
		return reply, err
	}
	return reply, s.awaitAccessRecord(ctx, err)
}

func (s masterService) CheckKey(ctx context.Context, r *dfsv1.CheckKeyRequest) (*dfsv1.CheckKeyReply, error) {
	return forwardDirect(ctx, s.Master, r, keysOf, (*keys.Service).CheckKey)
}

func (s masterService) CheckSignature(ctx context.Context, r *dfsv1.CheckSignatureRequest) (*dfsv1.CheckSignatureReply, error) {
	return forwardDirect(ctx, s.Master, r, keysOf, (*keys.Service).CheckSignature)
}

func (s masterService) KeepKeys(ctx context.Context, r *dfsv1.KeepKeysRequest) (*dfsv1.KeepKeysReply, error) {
	return forwardDirect(ctx, s.Master, r, keysOf, (*keys.Service).KeepKeys)
}

func (s masterService) ListMasters(ctx context.Context, r *dfsv1.ListMastersRequest) (*dfsv1.ListMastersReply, error) {
	return forwardDirect(ctx, s.Master, r, groupOf, (*group.Leader).ListMasters)
}

func (s masterService) RemoveMaster(ctx context.Context, r *dfsv1.RemoveMasterRequest) (*dfsv1.RemoveMasterReply, error) {
	return forwardDirect(ctx, s.Master, r, groupOf, (*group.Leader).RemoveMaster)
}

func (s masterService) HandOver(ctx context.Context, r *dfsv1.HandOverRequest) (*dfsv1.HandOverReply, error) {
	return forwardDirect(ctx, s.Master, r, groupOf, (*group.Leader).HandOver)
}
