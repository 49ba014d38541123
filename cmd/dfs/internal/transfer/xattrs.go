package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
	"dfs/internal/permission"
)

// Linux and the cluster both present an ACL as an extended attribute of the same format, so this
// file copies ACLs too.

// RecordXattr is the attribute in which sync records of which snapshot a tree is a copy.
const RecordXattr = "user.dfs.sync"

// keepsXattr reports whether a copy keeps an attribute. Only root can set those of the namespaces
// trusted and security. An SELinux label belongs to the machine's policy.
func (j *Job) keepsXattr(name string) bool {
	if permission.IsACLName(name) {
		return j.Keep.ACL
	}
	if name == RecordXattr { // it describes only the tree that has it
		return false
	}
	space, _, _ := strings.Cut(name, ".")
	privileged := space == "trusted" || space == "security" && name != "security.selinux"
	return j.Keep.Xattrs && (space == "user" || privileged && j.sh.FS.IDs.UID == 0 && j.source.FS.IDs.UID == 0)
}

// XattrsOf returns the attributes that a copy keeps. It keeps none of a symbolic link.
func (j *Job) XattrsOf(ctx context.Context, of Inspected) (map[string]string, error) {
	if of.Info().Mode&fs.ModeSymlink != 0 {
		return nil, nil
	}
	all, err := of.Xattrs(ctx, j.keepsXattr)
	return all, cli.WithPath(of.Shown(), err)
}

// copyXattrs makes the attributes of dst equal to those of src. The caller must set the mode of dst
// afterwards.
func (j *Job) copyXattrs(ctx context.Context, src Source, dst DestEntry) error {
	want, srcErr := j.XattrsOf(ctx, src.(Inspected))
	have, dstErr := j.XattrsOf(ctx, dst)
	if err := cmp.Or(srcErr, dstErr); err != nil || maps.Equal(want, have) {
		return err
	}
	if mode := dst.Info().Mode; mode&0o200 == 0 { // user attributes need write permission
		if err := dst.Chmod(ctx, mode.Perm()|0o200); err != nil {
			return cli.WithPath(dst.Shown(), err)
		}
	}
	if _, has := want[permission.AccessACLName]; has && src.Info().acl != "" { // it sets the mode too, which must not expose the source
		from, to := src.Info().access(), dst.access()
		to.Mode, to.ACL = from.Mode, from.ACL
		want[permission.AccessACLName] = string(from.ACLWith(from.Limit(to)))
	}
	var errs []error
	for name := range have {
		if _, wanted := want[name]; !wanted {
			errs = append(errs, XattrError(dst, "remove", name, dst.RemoveXattr(ctx, name)))
		}
	}
	// In this order user attributes come before the ACL, which may take the write permission away.
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(want))) {
		if value, there := have[name]; !there || value != want[name] {
			errs = append(errs, XattrError(dst, "preserve", name, dst.SetXattr(ctx, name, []byte(want[name]))))
		}
	}
	return worst(errs...)
}

// XattrError says that verb has failed for an attribute of dst. It returns nil if err is nil.
func XattrError(dst DestEntry, verb, name string, err error) error {
	return notKept(dst.Shown(), fmt.Sprintf("%s the attribute %q", verb, name), err)
}

func (s remoteSource) Xattrs(ctx context.Context, keeps func(string) bool) (map[string]string, error) {
	if s.o.Info.Xattrs == 0 && !s.o.Info.HasACL() {
		return nil, nil
	}
	ctx = s.sh.PinnedContext(ctx, s.o)
	names, err := s.sh.FS.Listxattr(ctx, s.o.Path)
	if err != nil {
		return nil, err
	}
	return readXattrs(names, keeps, func(name string) ([]byte, error) { return s.sh.FS.Getxattr(ctx, s.o.Path, name) })
}

func (s localSource) Xattrs(_ context.Context, keeps func(string) bool) (map[string]string, error) {
	if !s.link {
		return localXattrs(s.path, keeps)
	}
	real, err := filepath.EvalSymlinks(s.path)
	if err != nil {
		return nil, err
	}
	return localXattrs(real, keeps)
}

// localXattrs reads the attributes of a local file, and does not follow a final symbolic link.
func localXattrs(path string, keeps func(string) bool) (map[string]string, error) {
	n, err := unix.Llistxattr(path, nil)
	if err == nil && n == 0 || errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	buf := make([]byte, dfs.XattrValueMax) // Linux has this limit too, also for the list of names
	if n, err = unix.Llistxattr(path, buf); err != nil {
		return nil, err
	}
	return readXattrs(strings.Split(string(buf[:n]), "\x00"), keeps, func(name string) ([]byte, error) {
		n, err := unix.Lgetxattr(path, name, buf)
		return buf[:max(n, 0)], err
	})
}

func readXattrs(names []string, keeps func(string) bool, get func(string) ([]byte, error)) (map[string]string, error) {
	all := map[string]string{}
	for _, name := range names {
		if keeps(name) {
			value, err := get(name)
			if err != nil {
				return nil, err
			}
			all[name] = string(value)
		}
	}
	return all, nil
}
