package restore

import (
	"context"
	"errors"
	"strings"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// The inventory reads the access record of each chunkserver, and enforces it at once. A chunkserver
// that was expelled after the backup thus has no say in what the files contain.

// accessTimeout bounds the call for a record, which may have several MiB.
const accessTimeout = 30 * time.Second

// readAccess takes the record of a server into account. It ignores one that no master has made.
func (inv *Inventory) readAccess(ctx context.Context, id dfs.ServerID) error {
	inv.mu.Lock()
	sv, addr := inv.servers[id], ""
	if sv != nil {
		addr = sv.Addr
	}
	inv.mu.Unlock()
	if sv == nil {
		return errNoStream(id)
	}
	conn, err := inv.cfg.Pool.GetServer(addr, id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, accessTimeout)
	defer cancel()
	sealed, err := dfsv1.NewAccessRecordsClient(conn).LoadAccess(ctx, &dfsv1.LoadAccessRequest{})
	if errors.Is(err, dfserr.ErrUnsupported) || err == nil && sealed.GetIndex() == 0 {
		return nil
	}
	if err != nil {
		return dfserr.Errorf(err, "read the access record of chunkserver %s at %s", id, addr)
	}
	record, err := inv.cfg.Sealer.Open(sealed)
	if err != nil {
		inv.cfg.Log.Warn("ignoring a chunkserver's access record, which is forged or from before the cluster had certificates",
			"server", id.String(), "error", err)
		return nil
	}
	inv.mu.Lock()
	defer inv.mu.Unlock()
	inv.cfg.Access.Add(record)
	inv.enforceLocked()
	return nil
}

// enforceLocked locks out the members that are known to have lost their access.
func (inv *Inventory) enforceLocked() {
	inv.admissions = pki.NewAdmissions()
	for member, m := range inv.cfg.Access.Members {
		role, name, _ := strings.Cut(member, "/")
		inv.admissions.Add(role, name, m)
	}
	if inv.cfg.Guard != nil {
		inv.cfg.Guard.Expel(inv.admissions.Lowest)
	}
}

// member returns the latest known admission of a chunkserver, or nil.
func (inv *Inventory) member(id dfs.ServerID) *dfsv1.MemberRecord {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.memberLocked(id)
}

func (inv *Inventory) memberLocked(id dfs.ServerID) *dfsv1.MemberRecord {
	return inv.cfg.Access.Members[dfs.MemberName(string(auth.Chunkserver), id.String())]
}

// admittedLocked reports whether the certificate with which a server has registered is valid.
func (inv *Inventory) admittedLocked(sv *server) bool {
	return sv.peer == nil || sv.peer.Plain || sv.peer.Identity.Admission >= inv.admissions.Lowest[sv.peer.Admitted]
}

// logAccess tells the operator whether revocations may have to be repeated.
func (inv *Inventory) logAccess(newest *dfsv1.AccessRecord) {
	if newest == nil {
		inv.cfg.Log.Warn("no chunkserver has an access record; repeat all revocations since the backup, and check backup_recipients")
		return
	}
	inv.cfg.Log.Info("access restored from the chunkservers' record", "as_of", time.Unix(0, newest.GetTimeNs()).UTC(), "index", newest.GetIndex())
}
