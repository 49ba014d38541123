package chunkserver

import (
	"dfs/internal/dfserr"
)

// checkMasterRelease rejects a master whose release is too old for this server's data, before that
// master gets a chunk report. level is the highest apply level that it claims to support, and 0 for
// releases up to 0.5.0. The level of its state does not matter, so an older backup can be restored.
func (s *Server) checkMasterRelease(addr string, level uint32) error {
	st := s.storeIfOpen()
	if st == nil || level >= st.MasterLevel() {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrUnsupported,
		"the master at %s runs a release that would destroy this chunkserver's data, which needs apply level %d: "+
			"upgrade that master, and if it was restored from a backup, repeat the restore", addr, st.MasterLevel())
}
