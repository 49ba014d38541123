package kube

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/async"
)

// runGuard runs one of a node's two guards. Kubernetes stops pods in any order, so the end of ctx
// only asks for a takeover. If none comes, as in an uninstallation, the guard unmounts once no
// container has used the mount for linger.
func runGuard(ctx context.Context, env *cli.Env, m *mount.Args, dir string, linger time.Duration) (err error) {
	if m.Dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	mounted, unmount := context.WithCancel(context.WithoutCancel(ctx))
	defer unmount()
	wg.Go(func() {
		defer unmount()
		select {
		case <-ctx.Done():
		case <-mounted.Done():
			return
		}
		signal.Ignore(syscall.SIGTERM) // A restarted kubelet repeats it, and the third would end the process.
		fmt.Fprintln(env.Err, "stopping as soon as another pod serves the mount, or no container uses it")
		for usedAt := time.Now(); async.Sleep(mounted, time.Second) == nil; {
			if inUse("/proc", m.Dir) {
				usedAt = time.Now()
			} else if time.Since(usedAt) >= linger {
				return
			}
		}
	})
	return m.RunPaired(mounted, env, ctx.Done())
}

// inUse reports whether a container may have a volume of the mount on dir. The kubelet's own bind
// mounts do not count, because they stay for ever once the plug-in is uninstalled.
func inUse(proc, dir string) bool {
	own, err := cli.MountTableOf(proc + "/self")
	at := slices.IndexFunc(own, func(m cli.Mount) bool { return m.Dir == dir && m.IsCluster() })
	if at < 0 {
		return err != nil
	}
	isVolume := func(m cli.Mount) bool {
		// The node's mount has other paths on a host with symbolic links, and in pods that see the
		// host.
		whole := m.Root == "/" && strings.HasSuffix(m.Dir, "/"+filepath.Base(filepath.Dir(dir))+"/"+filepath.Base(dir))
		return m.Device == own[at].Device && !whole &&
			!strings.Contains(m.Dir, "/volumes/kubernetes.io~csi/") && !strings.Contains(m.Dir, "/volume-subpaths/")
	}
	processes, _ := filepath.Glob(proc + "/[0-9]*") // The pattern is valid.
	seen := map[string]bool{}
	return slices.ContainsFunc(processes, func(process string) bool {
		namespace, _ := os.Readlink(process + "/ns/mnt")
		if seen[namespace] {
			return false
		}
		table, err := cli.MountTableOf(process) // It fails for a process that has exited.
		seen[namespace] = err == nil && namespace != ""
		return slices.ContainsFunc(table, isVolume)
	})
}
