package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// initName is the name under which this program is the first process of a job's namespaces.
const initName = "dfs-test-init"

// confined returns the command of a job. For root it runs in its own namespaces, so jobs cannot
// take one another's ports or hold one another's mounts, and no process or mount outlives its job.
func confined(ctx context.Context, keepsNetwork bool, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if suite.CanUnshare() {
		cmd.Path, cmd.Args = "/proc/self/exe", append([]string{initName}, args...)
		cmd.SysProcAttr.Cloneflags, cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWPID, syscall.CLONE_NEWNS
		if !keepsNetwork {
			cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWNET
		}
	}
	return cmd
}

// actAsInit sets up a job's namespaces, runs its command, and reaps orphans until that has ended.
func actAsInit(args []string) error {
	const namedNetworks = "/run/netns" // of ip(8)
	if err := errors.Join(
		unix.Mount("proc", "/proc", "proc", 0, ""),
		os.MkdirAll(namedNetworks, 0o755),
		unix.Mount("tmpfs", namedNetworks, "tmpfs", 0, ""),
		raiseLoopback(),
	); err != nil {
		return err
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	for {
		var status unix.WaitStatus
		switch pid, err := unix.Wait4(-1, &status, 0, nil); {
		case err != nil:
			return err
		case pid != cmd.Process.Pid:
		case status.Signaled():
			return errors.New(status.Signal().String())
		default:
			os.Exit(status.ExitStatus())
		}
	}
}

func raiseLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(socket, unix.SIOCGIFFLAGS, lo); err != nil || lo.Uint16()&unix.IFF_UP != 0 {
		return err
	}
	lo.SetUint16(lo.Uint16() | unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, lo)
}
