package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
)

// umountHelperName is the name under which umount(8) runs the binary.
const umountHelperName = "umount.fuse.dfs"

// umountTimeout bounds the helper's wait. systemd gives an unmount 90 seconds.
const umountTimeout = time.Minute

// asUmountHelper takes the arguments DIR [-flnrv] [-N NAMESPACE] [-t TYPE]. The kernel unmounts
// without asking the mount, and a shutdown then stops the network and this machine's servers. So
// the helper first waits for the write-back. It unmounts in any case.
func asUmountHelper(env *cli.Env, args []string) error {
	if len(args) == 0 {
		return errors.New("expected DIR")
	}
	dir, lazy := args[0], slices.Contains(args, "-l")
	if !lazy && !slices.Contains(args, "-f") && showsRoot(dir) {
		ctx, cancel := context.WithTimeout(context.Background(), umountTimeout)
		defer cancel()
		if _, err := awaitWriteBack(ctx, env, dir); err != nil {
			fmt.Fprintf(env.Err, "%s: unmounting although the cluster may lack changes; see the mount's log\n", dir)
		}
	}
	umount, err := exec.LookPath("/bin/umount")
	if err != nil || os.Geteuid() != 0 { // umount(8) runs a helper without its privileges.
		return fusefs.Unmount(dir, lazy)
	}
	return syscall.Exec(umount, append([]string{"umount", "--internal-only", "--no-canonicalize"}, args...), os.Environ())
}

// showsRoot reports whether a mount point shows the whole mount. A bind mount of a subdirectory has
// no status, and the question would wait for the cluster. The mount is not asked.
func showsRoot(dir string) bool {
	dir = followLinks(dir)
	all, _ := cli.MountTable() // on error the list is empty
	return !slices.ContainsFunc(all, func(m cli.Mount) bool { return m.Dir == dir && m.IsCluster() && m.Root != "/" })
}
