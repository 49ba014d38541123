package statefile

// This file lists all tables. Their numbers and sizes are a stored format
// (docs/format/mount-state.md). Each comment gives the key, and then the values.

// The mount's tables.
var (
	Header           = Kind{Number: 1, Values: 7}   // one record: see package fusefs
	Inodes           = Kind{Number: 2, Values: 1}   // node id: the kernel's lookup count
	RemovedDirs      = Kind{Number: 3, Values: 8}   // inode: its last attributes
	StandIns         = Kind{Number: 4, Values: 2}   // node id: the lookup count, the directory
	MountHandles     = Kind{Number: 5, Values: 3}   // handle: see package fusefs
	LockOwners       = Kind{Number: 6, Values: 3}   // handle: see package fusefs
	Requests         = Kind{Number: 7, Values: 1}   // request: the workers that it has outlived
	Cursors          = Kind{Number: 8, Values: 510} // the directory cursors, as a string of bytes
	Parents          = Kind{Number: 9, Values: 1}   // directory: its parent's node id
	PIDNamespace     = Kind{Number: 10, Values: 0}  // the first worker's PID namespace
	RootAttr         = Kind{Number: 11, Values: 10} // one record: the root's last attributes
	UnreportedLosses = Kind{Number: 12, Values: 0}  // inode whose writes have died with a worker
	ReadOnly         = Kind{Number: 13, Values: 0}  // one record, if the mount is read-only
	LossWriters      = Kind{Number: 14, Values: 2}  // inode in UnreportedLosses: its writer, whether that was killed
	DirPages         = Kind{Number: 15, Values: 31} // the pages of listings, as blobs
	Origin           = Kind{Number: 32, Values: 2}  // the root's inode: the cluster, a hash of the member
)

// The client's tables have the numbers 16 to 31.
var (
	Sessions      = Kind{Number: 16, Values: 1} // session: its origin
	Permits       = Kind{Number: 17, Values: 1} // inode: its pinned permit, or 0
	Slots         = Kind{Number: 18, Values: 3} // slot: snapshot, entry directory, upper half of the live number
	Counters      = Kind{Number: 19, Values: 3} // one record: see package saved
	ClientHandles = Kind{Number: 20, Values: 9} // the mount's key: see package files
	Unsent        = Kind{Number: 21, Values: 0} // inode with write-back in flight
	Locked        = Kind{Number: 22, Values: 2} // inode: the latest loss of its locks, whether it has locks
	LostChanges   = Kind{Number: 23, Values: 1} // directory: the code of its unreported loss
	LostFiles     = Kind{Number: 24, Values: 1} // closed file: the code of its unreported loss

	UnsyncedWrites  = Kind{Number: 25, Values: 10} // inode: see package files
	UnsyncedWriters = Kind{Number: 26, Values: 2}  // inode in UnsyncedWrites: a program, its user
	LostWrites      = Kind{Number: 27, Values: 3}  // inode: a program, its user, the reports that it awaits

	Reservations = Kind{Number: 28, Values: 2} // the inode of a reservation's link: its key, its directory

	Dialing     = Kind{Number: 30, Values: 510} // the masters and the login, as a string of bytes
	DialingCopy = Kind{Number: 31, Values: 510} // the same, written afterwards
)
