package chunkserver

import (
	"context"
	"errors"
	"math"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// checkMasterRelease rejects a master whose release is too old for this server's data, before that
// master gets a chunk report. level is the highest apply level that it claims to support. The level
// of its state does not matter, so an older backup can be restored.
func (s *Server) checkMasterRelease(ctx context.Context, conn grpc.ClientConnInterface, addr string, level uint32) (err error) {
	st := s.storeIfOpen()
	if st == nil || level >= st.MasterLevel() {
		return nil
	}
	if level == 0 {
		if level, err = inferLevel(ctx, conn); err != nil || level >= st.MasterLevel() {
			return err
		}
	}
	return dfserr.Errorf(dfserr.ErrUnsupported,
		"the master at %s runs a release that would destroy this chunkserver's data, which needs apply level %d: "+
			"upgrade that master, and if it was restored from a backup, repeat the restore", addr, st.MasterLevel())
}

// inferLevel tells release 0.5.0 from earlier ones, whose heartbeat replies are the same. Only it
// knows the calls about storage policies, even if it refuses them to a chunkserver or in a restore.
func inferLevel(ctx context.Context, conn grpc.ClientConnInterface) (uint32, error) {
	_, err := dfsv1.NewMasterClient(conn).ListPolicies(ctx, &dfsv1.ListPoliciesRequest{After: math.MaxInt64})
	switch {
	case err == nil, errors.Is(err, dfserr.ErrNoAccess), errors.Is(err, dfserr.ErrSafeMode):
		return dfs.LevelPolicies, nil
	case errors.Is(err, dfserr.ErrUnsupported):
		return 0, nil
	}
	return 0, err
}
