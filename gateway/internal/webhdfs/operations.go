package webhdfs

import (
	"context"

	"dfs/gateway/internal/frontend"
	"dfs/internal/onclient/aclspec"
	"dfs/internal/onclient/hdfspolicy"
)

// operation answers a request, or returns an error without having written anything. ctx comes from
// frontend.WithMasterTimeout.
type operation func(ctx context.Context) error

// operation returns the handler for a method and name such as "GET OPEN", or nil if there is none.
func (q *request) operation(name string) operation {
	switch name {
	case "GET OPEN":
		return q.open
	case "GET GETFILESTATUS":
		return q.fileStatus
	case "GET GETFILELINKSTATUS":
		return q.linkStatus
	case "GET GETLINKTARGET":
		return q.linkTarget
	case "GET LISTSTATUS":
		return q.list
	case "GET LISTSTATUS_BATCH":
		return q.listBatch
	case "GET GETCONTENTSUMMARY":
		return q.contentSummary
	case "GET GETQUOTAUSAGE":
		return q.quotaUsage
	case "GET GETFILECHECKSUM":
		return q.checksum
	case "GET GETFILEBLOCKLOCATIONS":
		return q.blockLocations
	case "GET GET_BLOCK_LOCATIONS":
		return q.locatedBlocks
	case "GET GETHOMEDIRECTORY":
		return q.homeDirectory
	case "GET GETTRASHROOT":
		return q.trashRoot
	case "GET GETTRASHROOTS":
		return q.trashRoots
	case "GET GETSTATUS":
		return q.space
	case "GET GETSERVERDEFAULTS":
		return q.serverDefaults
	case "GET CHECKACCESS":
		return q.checkAccess
	case "GET GETXATTRS":
		return q.getXattrs
	case "GET LISTXATTRS":
		return q.listXattrs
	case "GET GETACLSTATUS":
		return q.aclStatus
	case "GET GETDELEGATIONTOKEN":
		return q.newToken
	case "GET GETSNAPSHOTTABLEDIRECTORYLIST":
		return q.snapshottableDirs
	case "GET GETSNAPSHOTLIST":
		return q.snapshotList
	case "GET GETSNAPSHOTDIFF":
		return q.snapshotDiff
	case "GET GETSNAPSHOTDIFFLISTING":
		return q.snapshotDiffListing
	case "PUT CREATESNAPSHOT":
		return q.createSnapshot
	case "PUT RENAMESNAPSHOT":
		return q.renameSnapshot
	case "DELETE DELETESNAPSHOT":
		return q.deleteSnapshot
	case "PUT ALLOWSNAPSHOT", "PUT DISALLOWSNAPSHOT":
		return func(ctx context.Context) error { return q.allowSnapshots(ctx, q.op == "ALLOWSNAPSHOT") }
	case "GET GETALLSTORAGEPOLICY":
		return q.allStoragePolicies
	case "GET GETSTORAGEPOLICY":
		return q.getStoragePolicy
	case "PUT SETSTORAGEPOLICY":
		return q.setStoragePolicy
	case "POST UNSETSTORAGEPOLICY":
		return q.unsetPolicy(hdfspolicy.UnsetClass)
	case "PUT SATISFYSTORAGEPOLICY":
		return q.satisfyStoragePolicy
	case "GET GETECPOLICIES":
		return q.allECPolicies
	case "GET GETECCODECS":
		return q.ecCodecs
	case "GET GETECPOLICY":
		return q.getECPolicy
	case "PUT SETECPOLICY":
		return q.setECPolicy
	case "POST UNSETECPOLICY":
		return q.unsetPolicy(hdfspolicy.UnsetCode)
	case "PUT ENABLEECPOLICY":
		return q.enableECPolicy
	case "PUT CREATE":
		return q.create
	case "PUT MKDIRS":
		return q.mkdirs
	case "PUT CREATESYMLINK":
		return q.symlink
	case "PUT RENAME":
		return q.rename
	case "PUT SETREPLICATION":
		return q.setReplication
	case "PUT SETOWNER":
		return q.setOwner
	case "PUT SETPERMISSION":
		return q.setPermission
	case "PUT SETTIMES":
		return q.setTimes
	case "PUT SETXATTR":
		return q.setXattr
	case "PUT REMOVEXATTR":
		return q.removeXattr
	case "PUT RENEWDELEGATIONTOKEN":
		return q.renewToken
	case "PUT CANCELDELEGATIONTOKEN":
		return q.cancelToken
	case "POST APPEND":
		return q.append
	case "POST CONCAT":
		return q.concat
	case "POST TRUNCATE":
		return q.truncate
	case "DELETE DELETE":
		return q.delete
	case "PUT SETACL":
		return func(ctx context.Context) error { return q.changeACL(ctx, aclspec.Set) }
	case "PUT MODIFYACLENTRIES":
		return func(ctx context.Context) error { return q.changeACL(ctx, aclspec.Modify) }
	case "PUT REMOVEACLENTRIES":
		return func(ctx context.Context) error { return q.changeACL(ctx, aclspec.Remove) }
	case "PUT REMOVEDEFAULTACL":
		return func(ctx context.Context) error { return q.changeACL(ctx, aclspec.RemoveDefault) }
	case "PUT REMOVEACL":
		return func(ctx context.Context) error { return q.changeACL(ctx, aclspec.RemoveAll) }
	case "PUT SETQUOTA":
		return q.setQuota
	case "PUT SETQUOTABYSTORAGETYPE":
		return q.notSupported("quotas by storage type")
	case "PUT DISABLEECPOLICY":
		return q.notSupported("list of enabled codes")
	}
	return nil
}

// features returns the kinds of headers that an operation supports. APPEND takes no digest, because
// readers see its bytes before the body is complete.
func features(op string) frontend.Features {
	switch op {
	case "OPEN":
		return frontend.FileReads
	case "CREATE":
		return frontend.Preconditions | frontend.Digests
	case "APPEND", "TRUNCATE", "DELETE":
		return frontend.Preconditions
	}
	return 0
}

func (q *request) notSupported(what string) operation {
	return func(context.Context) error {
		return unsupported.errorf("op=%s is not supported: dfs has no %s", q.op, what)
	}
}
