package historycheck

import (
	"cmp"
	"slices"
	"syscall"
	"testing"
)

func TestCheckFile(t *testing.T) {
	first, second, zeros := Content(0, Record), Content(1, Record), make([]byte, Record)
	change := func(kind Kind, begin, end, offset, length int64) Call {
		return Call{Kind: kind, Mount: 1, ID: 1, Begin: begin, End: end, Offset: offset, Length: length}
	}
	own := func(c Call) Call {
		c.Mount, c.ID = 0, 2
		return c
	}
	locked := func(c Call) Call {
		c.Locked = true
		return c
	}
	read := func(at int64, data ...[]byte) Call {
		return Call{Kind: Read, Begin: at, End: at, Length: 2 * Record, Data: slices.Concat(data...)}
	}
	overwrite, appended, cut := change(Write, 2, 5, 0, Record), change(Append, 2, 5, 0, Record), change(Truncate, 2, 5, 0, 0)
	extended, beyond := change(Write, 2, 5, Record, Record), own(change(Write, 6, 8, 2*Record, Record))
	repeated := Call{Kind: Write, Begin: 6, End: 7, Length: Record, Repeated: true}
	const fault = "fault"
	for name, c := range map[string]struct {
		calls []Call
		want  Exception
	}{
		"a torn read during a write":   {[]Call{overwrite, read(3, first[:50], second[50:])}, ""},
		"old bytes":                    {[]Call{overwrite, read(6, first)}, fault},
		"future bytes":                 {[]Call{overwrite, read(1, second)}, fault},
		"two orders of two writes":     {[]Call{overwrite, own(overwrite), read(6, second), read(7, Content(2, Record))}, fault},
		"padding":                      {[]Call{appended, read(6, first, zeros), read(7, first, second)}, fault},
		"padding during an append":     {[]Call{appended, read(3, first, zeros), read(6, first, second)}, Stalled},
		"an early end":                 {[]Call{extended, read(6, first)}, fault},
		"an end before that of a stat": {[]Call{extended, change(Stat, 3, 3, 0, 2*Record), read(4, first)}, fault},
		"a lost append":                {[]Call{appended, read(6, first)}, fault},
		"an append before the end":     {[]Call{appended, read(6, second)}, fault},
		"a hole":                       {[]Call{beyond, read(9, first, zeros)}, ""},
		"zeros during a truncation":    {[]Call{cut, read(3, zeros)}, ""},
		"an old end":                   {[]Call{cut, own(change(Seek, 6, 6, 0, Record))}, fault},
		"two holders of a lock":        {[]Call{change(Hold, 2, 5, 0, 0), change(Share, 4, 6, 0, 0)}, fault},
		"an error":                     {[]Call{{Kind: Stat, Errno: syscall.EIO}}, fault},
		"a gap":                        {[]Call{extended, beyond, read(7, first, zeros)}, Gap},
		"a gap under a lock":           {[]Call{extended, locked(beyond), read(7, first, zeros)}, fault},
		"a gap that stays":             {[]Call{extended, beyond, read(9, first, zeros)}, fault},
		"an old end during an append":  {[]Call{cut, own(change(Append, 6, 8, 0, Record)), read(7, zeros), read(9, Content(2, Record))}, OldEnd},
		"EINTR after a truncation":     {[]Call{cut, repeated}, Interrupted},
		"EINTR after growth":           {[]Call{extended, repeated}, fault},
		"a write that is half removed": {[]Call{cut, own(change(Write, 2, 5, 0, 1000*Record)), read(6, zeros, zeros)}, SplitWrite},
		"the same by the mount's own":  {[]Call{cut, change(Write, 2, 5, 0, 1000*Record), read(6, zeros, zeros)}, fault},
	} {
		var got Exception
		if faults := CheckFile(pointers(append(c.calls, Call{Kind: Write, Length: Record}))); len(faults) > 0 {
			got = cmp.Or(faults[0].Exception, fault)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func pointers(calls []Call) (all []*Call) {
	for i := range calls {
		calls[i].Program, all = i, append(all, &calls[i])
	}
	return all
}

func TestCheckNames(t *testing.T) {
	renamed := Call{Kind: Rename, Begin: 1, End: 3, Target: 1}
	for name, c := range map[string]struct {
		then    Call
		allowed bool
	}{
		"the old name during a rename": {Call{Kind: Lookup, Begin: 2, End: 2, Inode: 7}, true},
		"the old name afterwards":      {Call{Kind: Lookup, Begin: 4, End: 4, Inode: 7}, false},
		"another file":                 {Call{Kind: Lookup, Begin: 4, End: 4, Name: 1, Inode: 8}, false},
		"a missing entry":              {Call{Kind: Listed, Begin: 4, End: 4, Name: 1, Errno: syscall.ENOENT}, false},
		"two winners":                  {Call{Kind: Unlink, Begin: 1, End: 3}, false},
		"two renames on one mount":     {renamed, false},
		"two renames on two mounts":    {Call{Kind: Rename, Mount: 1, Begin: 1, End: 3, Target: 1}, true},
		"a loser":                      {Call{Kind: Unlink, Begin: 1, End: 3, Errno: syscall.ENOENT}, true},
		"a link that meets its source": {Call{Kind: Link, Begin: 1, End: 3, Target: 1, Errno: syscall.EEXIST}, true},
		"a second creation":            {Call{Kind: Create, Begin: 4, End: 4, Name: 1, Inode: 8}, false},
	} {
		if faults := CheckNames(pointers([]Call{{Kind: Create, Inode: 7}, renamed, c.then})); (len(faults) == 0 || faults[0].Exception != "") != c.allowed {
			t.Errorf("%s: %v", name, faults)
		}
	}
}
