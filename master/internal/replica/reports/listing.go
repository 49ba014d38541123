package reports

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// ReportListing postpones the repair of the chunks of a server that is listing its disks.
func (rc *Receiver) ReportListing(ctx context.Context, req *dfsv1.ReportListingRequest) error {
	id := dfs.ServerID(req.GetServer())
	if err := rc.CheckCaller(ctx, id); err != nil {
		return err
	}
	if other := dfs.ClusterID(req.GetClusterId()); other != rc.ClusterID {
		return dfserr.Errorf(dfserr.ErrWrongCluster, "chunkserver %s belongs to cluster %s, but this is cluster %s", id, other, rc.ClusterID)
	}
	if rc.Fleet.Listing(id) {
		rc.Log.Info("chunkserver is listing its disks; postponing the repair of its chunks", "server", id.String())
		rc.repairs.Wake()
	}
	return nil
}
