package client

import (
	"context"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// OpenFile describes a file that is open or locked. [Admin.Clients] describes the sessions.
type OpenFile struct {
	// Path is one of the file's names. It is empty if the file has none. It ends with a slash if
	// the directory has more than a million entries, and the leader has not found the name among
	// those.
	Path    string
	Inode   InodeID
	Handles []OpenHandles
	Locks   []ListedLock
	Waiters []ListedLock // in the order of arrival
	Kept    *KeptFile    // nil unless the file is deleted, and waits for a client whose session has expired
}

// KeptFile describes a deleted file that a silent client may still have open.
type KeptFile struct {
	Machine string // of that client; empty if it is unknown
	Waited  time.Duration
	Size    int64 // as far as the leader knows it
}

// OpenHandles describes the handles of one session on a file.
type OpenHandles struct {
	Session uint64
	Count   int64
	Writes  bool // at least one of them may write
	// Unsure means that Writes is only an assumption, because the handles are older than the
	// session or the leader's term.
	Unsure bool
}

// ListedLock is a lock that a session holds or waits for.
type ListedLock struct {
	Session     uint64
	PID         uint32 // on the session's machine; 0 if it is unknown
	Kind        LockKind
	Mode        LockMode
	First, Last int64         // inclusive; Last is [LastByte] for a lock without an end
	Waited      time.Duration // for a waiter
}

// OpenFiles calls each for every file at or below path that is open or locked, in the order of
// their inodes. An error from each stops it. The path "/" includes the files without a name. A
// mount reports opens for reading and closes up to a second late. Files in snapshots are never
// listed. Only an administrator may call OpenFiles.
func (a Admin) OpenFiles(ctx context.Context, path string, each func(OpenFile) error) error {
	r, err := ref(ctx, path, false)
	for after, more := uint64(0), true; more && err == nil; more = after != 0 {
		var reply *dfsv1.ListOpenFilesReply
		reply, err = ask(ctx, a.c, dfsv1.MasterClient.ListOpenFiles, &dfsv1.ListOpenFilesRequest{Caller: a.c.caller, Ref: r, After: after})
		for _, f := range reply.GetFiles() {
			if err := each(openFileOf(f, path)); err != nil {
				return err
			}
		}
		after = reply.GetNext()
	}
	return pathErr("open-files", path, err)
}

func openFileOf(f *dfsv1.ListOpenFilesReply_File, asked string) OpenFile {
	file := OpenFile{Path: string(f.GetPath()), Inode: InodeID(f.GetInode()), Locks: listedLocks(f.GetLocks()), Waiters: listedLocks(f.GetWaiters())}
	if file.Path == "" && !f.GetUnlinked() {
		file.Path = asked
	}
	if k := f.GetKept(); k != nil {
		file.Kept = &KeptFile{Machine: k.GetMachine(), Waited: time.Duration(k.GetWaitedMs()) * time.Millisecond, Size: k.GetLength()}
	}
	for _, h := range f.GetHandles() {
		file.Handles = append(file.Handles, OpenHandles{Session: h.GetSession(), Count: h.GetCount(), Writes: h.GetWrites(), Unsure: h.GetUnsure()})
	}
	return file
}

func listedLocks(list []*dfsv1.ListOpenFilesReply_Lock) (out []ListedLock) {
	for _, l := range list {
		lock := ListedLock{
			Session: l.GetSession(), PID: l.GetPid(), Kind: WholeFile, Mode: SharedLock, First: l.GetFirst(), Last: l.GetLast(),
			Waited: time.Duration(l.GetWaitedMs()) * time.Millisecond,
		}
		if l.GetPosix() {
			lock.Kind = ByteRange
		}
		if l.GetExclusive() {
			lock.Mode = ExclusiveLock
		}
		out = append(out, lock)
	}
	return out
}
