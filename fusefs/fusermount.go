package fusefs

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/platform"
)

// mountAsUser has the setuid program HelperName mount the file system, and returns the descriptor
// of /dev/fuse that the helper passes back over a socket.
func mountAsUser(dir string, opts *Options) (int, error) {
	ours, theirs, err := fdpass.SocketPair(unix.SOCK_STREAM)
	if err != nil {
		return -1, fmt.Errorf("starting %s: %w", HelperName, err)
	}
	defer ours.Close()
	defer theirs.Close()
	cmd := helperCommand("-o", helperOptions(opts), "--", dir)
	cmd.Env, cmd.ExtraFiles = append(os.Environ(), "_FUSE_COMMFD=3"), []*os.File{theirs}
	if out, err := cmd.CombinedOutput(); err != nil {
		if words := strings.TrimSpace(string(out)); words != "" {
			err = dfserr.Errorf(dfserr.ErrPermission, "%s", words)
		}
		return -1, fmt.Errorf("%w; to mount without root, you need the fuse3 package, access to /dev/fuse and a mount point that you own; -o allow_other also requires user_allow_other in /etc/fuse.conf", err)
	}
	fd, err := receiveDescriptor(int(ours.Fd()))
	if err != nil {
		return -1, errors.Join(fmt.Errorf("receiving /dev/fuse from %s: %w", HelperName, err), Unmount(dir, true))
	}
	return fd, nil
}

// helperCommand returns a call of HelperName. mount(8) passes no PATH on when a user runs it.
func helperCommand(args ...string) *exec.Cmd {
	for _, path := range []string{HelperName, "/usr/bin/" + HelperName, "/bin/" + HelperName} {
		if _, err := exec.LookPath(path); err == nil {
			return exec.Command(path, args...)
		}
	}
	return exec.Command(HelperName, args...) // Its error names the missing program.
}

// helperOptions returns the argument of the helper's -o. The helper adds nosuid and nodev itself.
func helperOptions(opts *Options) string {
	list := "subtype=dfs," + kernelOptions(opts)
	if opts.Source != "" {
		list += ",fsname=" + strings.NewReplacer(`\`, `\\`, `,`, `\,`).Replace(opts.Source)
	}
	if opts.ReadOnly {
		list += ",ro"
	}
	if opts.NoExec {
		list += ",noexec"
	}
	if opts.NoSymlinks {
		list += ",nosymfollow"
	}
	return list
}

// receiveDescriptor returns the one descriptor that is queued on a socket.
func receiveDescriptor(socket int) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(socket, make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC|unix.MSG_DONTWAIT)
	if err != nil {
		return -1, err
	}
	if fds := platform.Descriptors(control[:n]); len(fds) == 1 {
		return fds[0], nil
	}
	return -1, dfserr.Errorf(dfserr.ErrUnsupported, "the message has no descriptor")
}
