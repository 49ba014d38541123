package mount

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/mountguard"
)

// AsMountHelper checks whether the binary was started as a helper of mount(8) or umount(8), or as a
// mount's worker or guard, and if so runs that program.
//
// interruptible installs the signal handlers, which only a mount that runs in this process needs.
func AsMountHelper(env *cli.Env, args []string, interruptible func(context.Context) (context.Context, func())) (code int, ok bool) {
	fail := func(err error) (int, bool) {
		if err != nil {
			cli.PrintWrapped(env.Err, "%s: %v\n", filepath.Base(args[0]), err)
			return cli.ExitFailed, true
		}
		return cli.ExitDone, true
	}
	if mountguard.IsWorker() {
		ctx, stop := interruptible(context.Background())
		defer stop()
		served := false
		err := mountguard.RunWorker(ctx, func(ctx context.Context, w *mountguard.Worker) error {
			served = true
			return plainError(work(ctx, env, w))
		})
		if err != nil && served { // the guard reports it
			return cli.ExitFailed, true
		}
		return fail(err)
	}
	switch filepath.Base(args[0]) {
	case fusefs.GuardName:
		return fail(fusefs.Guard())
	case umountHelperName:
		return fail(asUmountHelper(env, args[1:]))
	case "mount.dfs", "mount.fuse.dfs":
		m, err := ParseMountHelper(args[1:])
		if err != nil || m == nil {
			return fail(err)
		}
		if env.Getenv(readyVariable) == "" && m.isMounted(env) {
			return cli.ExitDone, true
		}
		ctx, stop := interruptible(context.Background())
		defer stop()
		return fail(m.run(ctx, env))
	}
	return 0, false
}

// isMounted reports whether the directory has a live mount of the same source, which is read-only
// if that was requested. 'mount -a' skips a line of fstab only if the mount table spells its source
// in the same way.
func (m *Args) isMounted(env *cli.Env) bool {
	source, fstype, _ := fusefs.MountedOn(followLinks(m.Dir))
	if fstype != "fuse.dfs" {
		return false
	}
	if origin, err := fusefs.OriginOf(m.Dir); err == nil {
		source = origin
	}
	where, err := m.cluster(env)
	if err != nil || source != MountSource(where.Masters, m.Subdir) {
		return false
	}
	var st unix.Statfs_t
	return unix.Statfs(m.Dir, &st) == nil && (!m.Opts.ReadOnly || st.Flags&unix.ST_RDONLY != 0)
}

// ParseMountHelper parses the arguments from mount(8): SOURCE DIR [-sfnv] [-t TYPE] [-o OPTIONS].
// With -f (fake) there is nothing to do, and it returns nil.
func ParseMountHelper(args []string) (*Args, error) {
	m := NewArgs()
	m.Background, m.isHelper = true, true
	// mount(8) covers the files of a mount point. A refusal would leave services on the local disk.
	if err := m.SetOptions("nonempty"); err != nil {
		return nil, err
	}
	var operands, lists []string
	fake := false
	for i := 0; i < len(args); i++ {
		switch a := args[i]; {
		case a == "-o" && i+1 < len(args):
			i++
			lists = append(lists, args[i])
		case strings.HasPrefix(a, "-N"): // mount(8) starts its helper in the caller's namespace.
			return nil, errors.New("-N is not supported; mount inside the namespace, with: nsenter --mount --target PID mount")
		case a == "-t" && i+1 < len(args):
			i++
		case strings.HasPrefix(a, "-"):
			fake = fake || strings.Contains(a, "f")
			m.sloppy = m.sloppy || strings.Contains(a, "s")
		default:
			operands = append(operands, a)
		}
	}
	for _, list := range lists {
		if err := m.SetOptions(list); err != nil {
			return nil, err
		}
	}
	if len(operands) != 2 {
		return nil, fmt.Errorf("expected SOURCE and DIR, got %q", operands)
	}
	if fake {
		return nil, nil
	}
	m.SetSource(operands[0])
	m.spelled, m.Dir = operands[0], operands[1]
	return m, nil
}
