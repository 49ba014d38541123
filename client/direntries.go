package client

import (
	"dfs/client/internal/metacache"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// infoBlock is how many FileInfos are allocated together with their names. Retaining one of them
// retains the whole block.
const infoBlock = 64

// infosOf decodes a page of a directory. It returns ErrInvalid if the columns are inconsistent.
// each, if not nil, receives every entry in the form that the cache stores.
func infosOf(e *dfsv1.DirEntries, each func(metacache.Entry[metacache.Attr])) ([]*FileInfo, error) {
	if err := checkEntries(e); err != nil {
		return nil, err
	}
	n := len(e.GetInode())
	all := make([]*FileInfo, 0, n)
	names, targets := e.GetNames(), e.GetSymlinkTargets()
	var a dfsv1.Attr
	for len(all) < n {
		from, to := len(all), min(n, len(all)+infoBlock)
		size := uint32(0)
		for _, b := range e.GetNameBytes()[from:to] {
			size += b
		}
		text := string(names[:size])
		names = names[size:]
		infos := make([]FileInfo, to-from)
		for k := range infos {
			i, info := from+k, &infos[k]
			entryAttr(e, i, &a)
			b := at(e.GetSymlinkTargetBytes(), i)
			a.SymlinkTarget, targets = targets[:b], targets[b:]
			attr := metacache.AttrOf(&a)
			b = e.GetNameBytes()[i]
			info.Attr, info.name, text = attrOf(attr), text[:b], text[b:]
			info.Attr.BeingWritten = at(e.GetTailOpen(), i)
			if each != nil {
				entry := metacache.Entry[metacache.Attr]{Name: info.name, Inode: attr.ID}
				if at(e.GetLeased(), i) {
					entry.Attr = new(attr)
				}
				each(entry)
			}
			all = append(all, info)
		}
	}
	return all, nil
}

// entryAttr sets the attributes of entry i, except the target of a link.
func entryAttr(e *dfsv1.DirEntries, i int, a *dfsv1.Attr) {
	a.Inode, a.Mode, a.Uid, a.Gid = e.GetInode()[i], at(e.GetMode(), i), at(e.GetUid(), i), at(e.GetGid(), i)
	a.Nlink, a.Rdev, a.Length = at(e.GetNlink(), i), at(e.GetRdev(), i), at(e.GetLength(), i)
	a.AtimeNs, a.MtimeNs, a.CtimeNs, a.BtimeNs = at(e.GetAtimeNs(), i), at(e.GetMtimeNs(), i), at(e.GetCtimeNs(), i), at(e.GetBtimeNs(), i)
	a.ChunkSize, a.Replication, a.Inline = at(e.GetChunkSize(), i), at(e.GetReplication(), i), at(e.GetInline(), i)
	a.Chunks, a.Version, a.LengthIsBound = at(e.GetChunks(), i), at(e.GetVersion(), i), at(e.GetLengthIsBound(), i)
	a.Xattrs, a.Holes, a.Permit = at(e.GetXattrs(), i), at(e.GetHoles(), i), at(e.GetPermit(), i)
	a.Acl, a.DefaultAcl, a.Flags = at(e.GetAcl(), i), at(e.GetDefaultAcl(), i), at(e.GetFlags(), i)
}

// at returns element i of a column. An omitted column holds zeros.
func at[T any](column []T, i int) (v T) {
	if len(column) > 0 {
		v = column[i]
	}
	return v
}

// checkEntries verifies that each column is omitted or has one element per entry, and that the
// names and link targets are complete.
func checkEntries(e *dfsv1.DirEntries) error {
	n := len(e.GetInode())
	for _, length := range []int{
		len(e.GetMode()), len(e.GetUid()), len(e.GetGid()), len(e.GetNlink()), len(e.GetRdev()), len(e.GetLength()),
		len(e.GetAtimeNs()), len(e.GetMtimeNs()), len(e.GetCtimeNs()), len(e.GetBtimeNs()), len(e.GetSymlinkTargetBytes()),
		len(e.GetChunkSize()), len(e.GetReplication()), len(e.GetInline()), len(e.GetChunks()), len(e.GetVersion()),
		len(e.GetLengthIsBound()), len(e.GetXattrs()), len(e.GetHoles()), len(e.GetLeased()), len(e.GetPermit()),
		len(e.GetAcl()), len(e.GetDefaultAcl()), len(e.GetFlags()), len(e.GetTailOpen()),
	} {
		if length != 0 && length != n {
			return dfserr.Errorf(dfserr.ErrInvalid, "malformed directory page: %d entries, but a column of %d values", n, length)
		}
	}
	if names := sum(e.GetNameBytes()); len(e.GetNameBytes()) != n || names != uint64(len(e.GetNames())) {
		return dfserr.Errorf(dfserr.ErrInvalid, "malformed directory page: %d entries, and %d names that total %d bytes in a buffer of %d",
			n, len(e.GetNameBytes()), names, len(e.GetNames()))
	}
	if targets := sum(e.GetSymlinkTargetBytes()); targets != uint64(len(e.GetSymlinkTargets())) {
		return dfserr.Errorf(dfserr.ErrInvalid, "malformed directory page: link targets total %d bytes in a buffer of %d", targets, len(e.GetSymlinkTargets()))
	}
	return nil
}

func sum(sizes []uint32) (total uint64) {
	for _, n := range sizes {
		total += uint64(n)
	}
	return total
}
