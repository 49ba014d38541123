package client

import (
	"errors"
	"fmt"
	"testing"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestInfosOf reads more entries than are allocated together, with columns left out and links among
// files.
func TestInfosOf(t *testing.T) {
	const n = 2*infoBlock + 7
	e := &dfsv1.DirEntries{}
	for i := range n {
		name, target := fmt.Sprintf("n%d", i), ""
		if i%3 == 0 {
			target = fmt.Sprintf("to-%d", i)
		}
		e.Names, e.NameBytes = append(e.Names, name...), append(e.NameBytes, uint32(len(name)))
		e.SymlinkTargets, e.SymlinkTargetBytes = append(e.SymlinkTargets, target...), append(e.SymlinkTargetBytes, uint32(len(target)))
		e.Inode, e.MtimeNs = append(e.Inode, uint64(i+1)), append(e.MtimeNs, int64(-i))
	}
	infos, err := infosOf(e, nil)
	if err != nil || len(infos) != n {
		t.Fatal(len(infos), err)
	}
	for i, info := range infos {
		target := ""
		if i%3 == 0 {
			target = fmt.Sprintf("to-%d", i)
		}
		if info.Name() != fmt.Sprintf("n%d", i) || int(info.Attr.Inode) != i+1 ||
			info.Attr.Mtime.UnixNano() != int64(-i) || info.Attr.Target != target || info.Attr.Size != 0 {
			t.Errorf("entry %d is %+v", i, info)
		}
	}
	if infos, err := infosOf(nil, nil); err != nil || len(infos) != 0 {
		t.Error(infos, err)
	}
}

// TestInfosOfMalformed: inconsistent columns are rejected.
func TestInfosOfMalformed(t *testing.T) {
	for name, e := range map[string]*dfsv1.DirEntries{
		"short column":     {Inode: []uint64{1, 2}, Names: []byte("ab"), NameBytes: []uint32{1, 1}, Mode: []uint32{1}},
		"long column":      {Inode: []uint64{1}, Names: []byte("a"), NameBytes: []uint32{1}, Leased: []bool{true, true}},
		"column of none":   {Mode: []uint32{1}},
		"no names":         {Inode: []uint64{1}},
		"names too short":  {Inode: []uint64{1}, Names: []byte("a"), NameBytes: []uint32{2}},
		"names too long":   {Inode: []uint64{1}, Names: []byte("abc"), NameBytes: []uint32{2}},
		"sum wraps":        {Inode: []uint64{1, 2}, Names: []byte("a"), NameBytes: []uint32{1<<32 - 1, 2}},
		"targets missing":  {Inode: []uint64{1}, Names: []byte("a"), NameBytes: []uint32{1}, SymlinkTargetBytes: []uint32{1}},
		"targets too long": {Inode: []uint64{1}, Names: []byte("a"), NameBytes: []uint32{1}, SymlinkTargets: []byte("x")},
	} {
		if infos, err := infosOf(e, nil); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("%s: %v, %v", name, infos, err)
		}
	}
}
