package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// This file runs the servers of other file systems. They have no authentication, so they run in a
// network namespace that nothing else can reach. They keep their default settings, except for
// paths, ports and the number of replicas.

const (
	// isolatedVariable is set for the process that runs in the new namespaces.
	isolatedVariable = "DFS_BENCH_ISOLATED"
	// peerHost is an address inside the namespace. MooseFS refuses loopback addresses.
	peerHost = "10.0.0.1"
	// startTimeout bounds each step of a system's start.
	startTimeout = time.Minute
)

// rerunIsolated runs this program again, in new network and mount namespaces.
func rerunIsolated(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := interruptOnCancel(exec.CommandContext(ctx, self, os.Args[1:]...))
	cmd.Env = append(os.Environ(), isolatedVariable+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("creating namespaces, which needs root: %w", err)
	}
	return cmd.Wait()
}

func setUpNetwork(ctx context.Context) error {
	_, err := script(ctx, "/", "ip link set lo up; ip address add "+peerHost+"/32 dev lo")
	return err
}

// spawn starts a program in the foreground in e.dir/name, and keeps its output there. e.stop kills
// it.
func (e *env) spawn(name string, files map[string]string, program string, args ...string) error {
	dir := filepath.Join(e.dir, name)
	if err := os.MkdirAll(filepath.Join(dir, "data"), 0o755); err != nil {
		return err
	}
	for file, text := range files {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
			return err
		}
	}
	log, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	cmd.Env = append(os.Environ(), "HOME="+dir, "TMPDIR="+dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	e.spawned = append(e.spawned, cmd)
	return nil
}

// stopSpawned detaches the mount of another file system, and kills its processes.
func (e *env) stopSpawned() {
	if len(e.spawned) > 0 {
		_ = unix.Unmount(filepath.Join(e.dir, "mnt"), unix.MNT_DETACH) // it may never have been mounted
	}
	for _, cmd := range e.spawned {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	}
	e.spawned = nil
}

// withOutput adds to err the last output of each process of another file system.
func (e *env) withOutput(err error) error {
	for _, cmd := range e.spawned {
		output, _ := os.ReadFile(filepath.Join(cmd.Dir, "output"))
		err = fmt.Errorf("%w\n%s: %s", err, filepath.Base(cmd.Dir), output[max(0, len(output)-1000):])
	}
	return err
}

// await repeats check until it succeeds. After startTimeout it returns the last error.
func (e *env) await(ctx context.Context, check func() error) error {
	for began := time.Now(); ; {
		err := check()
		if err == nil {
			return nil
		}
		if time.Since(began) > startTimeout {
			return e.withOutput(err)
		}
		if async.Sleep(ctx, 100*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

func (e *env) awaitPort(ctx context.Context, port int) error {
	return e.await(ctx, func() error {
		c, err := net.Dial("tcp", net.JoinHostPort(peerHost, strconv.Itoa(port)))
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// spawnMount runs a program that mounts e.dir/mnt, and waits for the mount.
func (e *env) spawnMount(ctx context.Context, program string, args ...string) error {
	mnt := filepath.Join(e.dir, "mnt")
	if err := errors.Join(os.MkdirAll(mnt, 0o755), e.spawn("client", nil, program, args...)); err != nil {
		return err
	}
	return e.await(ctx, func() error {
		if !onFUSE(mnt) {
			return fmt.Errorf("%s has not mounted %s", program, mnt)
		}
		return nil
	})
}

// respawnMount unmounts another file system, deletes the mount's local cache, and mounts it again.
func (e *env) respawnMount(ctx context.Context) error {
	if err := e.await(ctx, func() error { return unix.Unmount(filepath.Join(e.dir, "mnt"), 0) }); err != nil {
		return err
	}
	last := len(e.spawned) - 1
	old := e.spawned[last]
	e.spawned = e.spawned[:last]
	_ = old.Process.Kill() // it may have exited
	_ = old.Wait()
	if err := os.RemoveAll(old.Dir); err != nil {
		return err
	}
	return e.spawnMount(ctx, old.Args[0], old.Args[1:]...)
}

var mooseFSPrograms = []string{"mfsmaster", "mfschunkserver", "mfsmount", "mfssetgoal", "mfscheckfile"}

func startMooseFS(ctx context.Context, e *env) (string, error) {
	const common = "WORKING_USER = root\nWORKING_GROUP = root\nDATA_PATH = %[1]s\n"
	dir, mnt := filepath.Join(e.dir, "master"), filepath.Join(e.dir, "mnt")
	files := map[string]string{
		"config":       fmt.Sprintf(common+"EXPORTS_FILENAME = %[1]s/exports\nTOPOLOGY_FILENAME = %[1]s/topology\n", dir),
		"exports":      "* / rw,alldirs,admin,maproot=0:0\n",
		"topology":     "",
		"metadata.mfs": "MFSM NEW",
	}
	if err := e.lan.withSlowSyncs(func() error {
		return e.spawn("master", files, "mfsmaster", "-f", "-c", filepath.Join(dir, "config"))
	}); err != nil {
		return "", err
	}
	if err := e.awaitPort(ctx, 9421); err != nil {
		return "", err
	}
	for i := range replicas {
		name, port := fmt.Sprint("chunkserver", i), 9422+i
		dir := filepath.Join(e.dir, name)
		if e.hardDisks {
			if err := e.addHardDisk(ctx, filepath.Join(dir, "data")); err != nil {
				return "", err
			}
		}
		if err := e.spawn(name, map[string]string{
			"config": fmt.Sprintf(common+"HDD_CONF_FILENAME = %[1]s/disks\nMASTER_HOST = %[2]s\nCSSERV_LISTEN_PORT = %[3]d\n", dir, peerHost, port),
			"disks":  dir + "/data\n",
		}, "mfschunkserver", "-f", "-c", filepath.Join(dir, "config")); err != nil {
			return "", err
		}
		if err := e.awaitPort(ctx, port); err != nil {
			return "", err
		}
	}
	if err := e.spawnMount(ctx, "mfsmount", "-f", "-H", peerHost, mnt); err != nil {
		return "", err
	}
	if _, err := script(ctx, mnt, fmt.Sprintf("mfssetgoal %d .", replicas)); err != nil {
		return "", err
	}
	// MooseFS writes fewer replicas while a chunkserver has not registered.
	return mnt, e.await(ctx, func() error {
		probe := filepath.Join(mnt, e.fresh("probe"))
		if err := writeLocal(probe, dfs.MiB); err != nil {
			return err
		}
		out, err := exec.CommandContext(ctx, "mfscheckfile", probe).CombinedOutput()
		if err != nil || !bytes.Contains(out, fmt.Appendf(nil, "%d copies", replicas)) {
			return errors.Join(err, fmt.Errorf("a new file lacks replicas: %s", out))
		}
		return nil
	})
}

func startSeaweedFS(ctx context.Context, e *env) (string, error) {
	const master = "-master=" + peerHost + ":9333"
	server := func(name, command string, port int, args ...string) error {
		if err := e.spawn(name, nil, "weed", append([]string{command, "-ip=" + peerHost, fmt.Sprint("-port=", port)}, args...)...); err != nil {
			return err
		}
		return e.awaitPort(ctx, port)
	}
	// 002 means two more replicas in the same rack. SeaweedFS refuses writes until it can make
	// them.
	if err := server("master", "master", 9333, "-mdir=data", "-peers=none", "-defaultReplication=002"); err != nil {
		return "", err
	}
	// The master of SeaweedFS 4.18 fails writes in its first 15 seconds, except for the very first.
	warm := time.After(16 * time.Second)
	for i := range replicas {
		if err := server(fmt.Sprint("volume", i), "volume", 8080+i, master, "-dir=data"); err != nil {
			return "", err
		}
	}
	if err := server("filer", "filer", 8888, master, "-localSocket=socket"); err != nil {
		return "", err
	}
	mnt := filepath.Join(e.dir, "mnt")
	if err := e.spawnMount(ctx, "weed", "mount", "-filer="+peerHost+":8888", "-dir="+mnt, "-cacheDir=data", "-localSocket=socket"); err != nil {
		return "", err
	}
	select {
	case <-warm:
	case <-ctx.Done():
		return "", ctx.Err()
	}
	return mnt, e.await(ctx, func() error { return writeLocal(filepath.Join(mnt, e.fresh("probe")), dfs.MiB) })
}
