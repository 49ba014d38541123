package fsm

import (
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has what package accessrecord needs to keep its record up to date.

// changesAccess returns Change.Access for the running command. A new key does not count, because
// every backup that has it is newer than the record.
func (t *txn) changesAccess(cmd *dfsv1.Command) bool {
	switch cmd.GetOp().(type) {
	case *dfsv1.Command_Join, *dfsv1.Command_Expel, *dfsv1.Command_Revoke, *dfsv1.Command_Settings, *dfsv1.Command_Server:
		return true
	case *dfsv1.Command_Token: // it may displace a provisioner's oldest
		return true
	}
	return t.keyRemoved
}

// EachKey calls fn with every stored key, token and code, valid or not. The records are shared.
func (v *View) EachKey(fn func(*dfsv1.KeyRecord)) error {
	return v.scan(schema.KeyKeys, nil, func(_ []byte, value any) bool {
		fn(value.(*dfsv1.KeyRecord))
		return true
	})
}
