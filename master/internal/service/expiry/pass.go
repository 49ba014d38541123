package expiry

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
	dfsv1 "dfs/proto/dfs/v1"
)

// pass applies one rule to its tree once.
type pass struct {
	*job
	dir  dfs.InodeID
	rule *dfsv1.ExpiryRecord
	top  string // the path of dir

	denied, closed int   // the due files, and the directories, for which the user lacks permission
	refused        int   // the due files that could not be deleted for another reason
	refusal        error // the first such reason
	// tooLong is the shortest length that a quota has refused. The pass does not try such files,
	// because a full trash would otherwise cost a command for each due file in each pass.
	tooLong int64

	// versions has the files that this pass has changed since it read the page, so that their other
	// names can go too.
	versions map[dfs.InodeID]dfs.Index
	created  []*dfsv1.RemoveRequest // undo the directories of the trash that are still empty
}

// run scans the tree, and expires the files that are due. It goes on after a file that is refused,
// and returns that error at the end.
func (p *pass) run(ctx context.Context) error {
	p.tooLong = math.MaxInt64
	for after := ""; ; {
		began := time.Now()
		read, top, err := p.readPage(p.dir, p.rule, after)
		p.rest += restFor(began)
		if p.top = top; err == nil {
			err = p.expirePage(ctx, &read)
		}
		if err := p.pace(ctx); err != nil {
			return err
		}
		if err != nil {
			return err
		}
		if after = read.next; after == "" {
			break
		}
	}
	if p.refusal != nil {
		return fmt.Errorf("cannot remove %s: %w", wording.Count(p.refused, "file"), p.refusal)
	}
	return nil
}

// expirePage expires the due files of a page, in batches that each stay within one directory.
func (p *pass) expirePage(ctx context.Context, read *page) error {
	p.closed, p.versions = p.closed+read.closed, map[dfs.InodeID]dfs.Index{}
	for _, f := range read.due {
		if f.spared == sparedDenied {
			p.denied++
		}
	}
	for due := slices.DeleteFunc(read.due, func(f file) bool { return f.spared != "" }); len(due) > 0; {
		n := 1
		for n < min(len(due), batchFiles) && due[n].parent == due[0].parent {
			n++
		}
		refused := p.refused
		p.created = nil
		if err := p.expireEach(ctx, due[:n]); err != nil {
			return err
		}
		if p.refused > refused {
			p.removeCreated(ctx)
		}
		due = due[n:]
	}
	return nil
}

// expireEach expires files in one batch, or one by one if that is refused. It returns only the
// errors that end the pass.
func (p *pass) expireEach(ctx context.Context, all []file) error {
	files := slices.DeleteFunc(slices.Clone(all), func(f file) bool { return f.length >= p.tooLong })
	if p.refused += len(all) - len(files); len(files) == 0 {
		return nil
	}
	switch err := p.expire(ctx, files); {
	case hasChanged(err):
		p.Log.Debug("files changed while they were expiring", "directory", uint64(files[0].parent), "error", err)
	case !isRefusal(err):
		return err
	case len(files) > 1:
		for one := range slices.Chunk(files, 1) {
			if err := p.expireEach(ctx, one); err != nil {
				return err
			}
		}
	default:
		if p.refused++; p.refusal == nil {
			p.refusal = err
		}
		if errors.Is(err, dfserr.ErrQuota) {
			p.tooLong = files[0].length
		}
	}
	return nil
}

// isRefusal reports whether an error concerns some files, so that others may still go.
func isRefusal(err error) bool {
	reasons := []error{dfserr.ErrQuota, fs.ErrPermission, dfserr.ErrNameTooLong, dfserr.ErrTooBig, dfserr.ErrTooManyLinks}
	return !errors.Is(err, errNoTrash) && slices.ContainsFunc(reasons, func(reason error) bool { return errors.Is(err, reason) })
}

// expire deletes files of one directory in one batch, or moves them into the trash.
func (p *pass) expire(ctx context.Context, files []file) (err error) {
	if !p.ready() {
		return errInterrupted
	}
	parent := files[0].parent
	batch := &dfsv1.BatchRequest{Header: headerOf(p.rule)}
	for _, f := range files {
		batch.Conditions = append(batch.Conditions, &dfsv1.Condition{
			Kind: dfsv1.Condition_UNCHANGED, Ref: &dfsv1.Ref{Inode: uint64(parent), Path: []byte(f.name), NoFollow: true},
			Inode: uint64(f.id), Version: uint64(max(f.version, p.versions[f.id])),
		})
		remove := &dfsv1.RemoveRequest{Parent: inodeRef(parent), Name: []byte(f.name)}
		batch.Changes = append(batch.Changes, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Remove{Remove: remove}})
	}
	if p.cfg.Leader.TrashInterval() > 0 {
		if batch.Changes, err = p.movesToTrash(ctx, files); err != nil {
			return err
		}
	}
	guard := &dfsv1.ExpiryGuard{Parent: uint64(parent), Directory: uint64(p.dir), Index: p.rule.GetIndex(), MovedNs: files[0].movedNs}
	index, err := p.cfg.Leader.Expire(ctx, batch, guard)
	if err != nil {
		return err
	}
	p.created = nil
	for _, f := range files { // a file that was left out has another version, and fails its condition
		p.versions[f.id] = index
	}
	return nil
}

// describeDenied says what the rule's user had no permission for, or returns "".
func (p *pass) describeDenied() string {
	var parts []string
	if p.denied > 0 {
		parts = append(parts, "delete "+wording.Count(p.denied, "old file"))
	}
	if p.closed == 1 {
		parts = append(parts, "list 1 directory")
	} else if p.closed > 1 {
		parts = append(parts, fmt.Sprintf("list %d directories", p.closed))
	}
	if len(parts) == 0 {
		return ""
	}
	return "its user may not " + strings.Join(parts, " or ")
}
