package auth

import (
	"reflect"
	"sync"
	"testing"
)

// TestTableEqualsSwitches compares the table with the one that it has replaced.
func TestTableEqualsSwitches(t *testing.T) {
	if !reflect.DeepEqual(methods(), methodsOld()) {
		t.Errorf("%v, was %v", methods(), methodsOld())
	}
}

// methods maps each method to the roles that may call it. Handlers check everything else, for
// example that a chunkserver acts only in its own name.
var methodsOld = sync.OnceValue(func() map[string][]Role {
	clients := []Role{Client, Admin}
	table := map[string][]Role{
		"/dfs.rpc.Calls/Carry": Roles(), // each call on the stream is checked separately

		"/grpc.health.v1.Health/Check": {Anybody}, // reveals only whether the server works
		"/grpc.health.v1.Health/List":  {Anybody},
		"/grpc.health.v1.Health/Watch": {Anybody},

		"/dfs.v1.Master/StatFs":        {Client, Admin, Monitor},
		"/dfs.v1.Master/ClusterReport": {Client, Admin, Monitor},
		"/dfs.v1.Master/ReportFailure": {Client, Admin, Chunkserver},
		"/dfs.v1.Master/ForgetServer":  {Admin},
		"/dfs.v1.Master/DrainServer":   {Admin},
		"/dfs.v1.Master/Rebalance":     {Admin},
		"/dfs.v1.Master/Revert":        {Admin},
		"/dfs.v1.Master/ListSettings":  {Admin},
		"/dfs.v1.Master/SetSettings":   {Admin},
		"/dfs.v1.Master/ListMasters":   {Client, Admin, Monitor},
		"/dfs.v1.Master/RemoveMaster":  {Admin},
		"/dfs.v1.Master/HandOver":      {Admin},
		"/dfs.v1.Master/Backup":        {Admin},
		"/dfs.v1.Master/MakeToken":     {Admin},
		"/dfs.v1.Master/ListTokens":    {Admin},
		"/dfs.v1.Master/RevokeToken":   {Admin},
		"/dfs.v1.Master/ListMembers":   {Admin},
		"/dfs.v1.Master/Expel":         {Admin},

		"/dfs.v1.Cluster/Heartbeat":     {Chunkserver},
		"/dfs.v1.Cluster/ReportChunks":  {Chunkserver},
		"/dfs.v1.Cluster/AcquireLease":  {Chunkserver},
		"/dfs.v1.Cluster/ReplicaCopied": {Chunkserver},
		"/dfs.v1.Cluster/Announce":      {Master},

		"/dfs.v1.Members/Join":  {Newcomers}, // needs a token
		"/dfs.v1.Members/Renew": {Newcomers}, // needs a certificate, which may have expired

		"/dfs.v1.Chunk/Read":           {Client, Admin, Chunkserver},
		"/dfs.v1.Chunk/Stat":           {Client, Admin, Chunkserver, Master},
		"/dfs.v1.Chunk/Forward":        {Chunkserver},
		"/dfs.v1.Chunk/Prepare":        {Chunkserver},
		"/dfs.v1.Chunk/CatchUp":        {Chunkserver},
		"/dfs.v1.Chunk/FetchLog":       {Chunkserver},
		"/dfs.v1.Chunk/Committed":      {Chunkserver},
		"/dfs.v1.Chunk/Probe":          {Master},
		"/dfs.v1.Chunk/Activate":       {Master},
		"/dfs.v1.Chunk/CopyReplica":    {Master},
		"/dfs.v1.Chunk/DeleteReplicas": {Master},
	}
	for _, m := range []string{
		"OpenSession", "CloseSession", "KeepAlive", "GetAttr", "ReadDir", "GetXattr", "ListXattr", "Create", "Remove", "Rename", "Link", "SetAttr", "Truncate",
		"SetXattr", "RemoveXattr", "ChangeNames", "Accessed", "Open", "Close", "WriteInline",
		"GetChunks", "AddChunk", "CommitLength", "Lock", "AwaitLock", "GetLock", "Fsck",
		"Batch", "Watch", "MakeKey", "ListKeys", "RemoveKey", "CheckKey", "KeepKeys",
	} {
		table["/dfs.v1.Master/"+m] = clients
	}
	for _, m := range []string{"Write", "ReadPlan", "Sync"} {
		table["/dfs.v1.Chunk/"+m] = clients
	}
	return table
})
