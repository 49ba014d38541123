package fusefs_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
)

// This file runs a test's mount as `dfs mount` does: the test binary is the guard and its workers.

// restartEvery, unless it is 0, makes new mounts run under a guard that restarts their workers.
var restartEvery time.Duration

// restartMounts sets restartEvery for one test.
func restartMounts(t *testing.T, every time.Duration) {
	restartEvery = every
	t.Cleanup(func() { restartEvery = 0 })
}

// argument returns the value of an argument of the form name=value, or "".
func argument(args []string, name string) string {
	for _, arg := range args {
		if value, ok := strings.CutPrefix(arg, name+"="); ok {
			return value
		}
	}
	return ""
}

// playGuarded is a guard, or one of its workers. The guard takes the commands "restart 0", and
// "result 0", which waits for the end of the mount. It fails if a periodic restart has failed.
func playGuarded(ctx context.Context, args []string, log hclog.Logger) error {
	if mountguard.IsWorker() {
		_ = mountguard.RunWorker(ctx, func(ctx context.Context, w *mountguard.Worker) error { return playWorker(ctx, w, args, log) })
		return nil // The guard has the error.
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	served, result := make(chan string, 1), make(chan error, 1)
	go func() {
		result <- mountguard.Run(ctx, mountguard.Config{
			Settings: []byte("{}"), Hold: fusefs.HoldConnection, WorkerArgs: args, Stderr: os.Stderr, Logger: log,
			Ready: func(notice string) { served <- notice },
		})
		close(result)
	}()
	var guard mountguard.Address
	select {
	case notice := <-served:
		if err := json.Unmarshal([]byte(notice), &guard); err != nil {
			return err
		}
	case err := <-result:
		return err
	}
	fmt.Println(ready)
	commands := make(chan string)
	go func() {
		defer close(commands)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			commands <- strings.Fields(in.Text())[0]
		}
	}()
	every, _ := time.ParseDuration(argument(args, "restart_every")) // Without it, nothing ticks.
	var failed error
	for tick := time.Tick(every); ; {
		select {
		case <-tick:
			_, err := mountguard.Restart(ctx, guard, "")
			failed = errors.Join(failed, err)
		case command := <-commands:
			switch command {
			case "restart":
				_, err := mountguard.Restart(ctx, guard, "")
				fmt.Println(command, err)
			case "result":
				fmt.Println(command, <-result)
			default:
				stop()
				return errors.Join(failed, <-result)
			}
		}
	}
}

// playWorker serves a mount under a guard. It has some traps besides those of fusefs.Traps:
// pause.off calls a pause off once it is complete, pause.brief lets it try for only a second, and
// pause.copy copies the paused state to the file "state". While the file "denied" exists, a
// successor refuses requests as if it had no access.
func playWorker(ctx context.Context, w *mountguard.Worker, args []string, log hclog.Logger) error {
	options, err := mountOptions(args, log)
	if err != nil {
		return err
	}
	options.Worker = w
	trapDir := argument(args, "traps")
	var traps *fusefs.Traps
	if trapDir != "" {
		traps = fusefs.SetTraps(&options, trapDir)
	}
	c, err := client.Dial(ctx, client.Config{
		CacheNames: true, SyncNames: slices.Contains(args, "dirsync"), Masters: strings.Split(args[1], ","), Caller: &client.Caller{}, Logger: log,
	})
	if err != nil {
		return err
	}
	defer c.Close()
	m, err := fusefs.Hold(ctx, args[0], options)
	if err != nil {
		return err
	}
	if slices.Contains(args, "no_resend") {
		m.PretendNoResend()
	}
	if traps != nil {
		w.OnPause(trappedPause(m, w, traps, trapDir))
		for _, err := os.Stat(filepath.Join(trapDir, "denied")); err == nil; _, err = os.Stat(filepath.Join(trapDir, "denied")) {
			m.Refuse(dfserr.ErrNoAccess)
			<-time.After(10 * time.Millisecond)
		}
	}
	if err := m.Resume(ctx, c, dfs.RootInode); err != nil {
		return err
	}
	address, err := json.Marshal(w.Guard)
	if err != nil {
		return err
	}
	w.Serving("test", string(address))
	select {
	case <-m.Done():
		return m.Err()
	case <-ctx.Done():
		return m.Shutdown(context.Background())
	}
}

func trappedPause(m *fusefs.Mount, w *mountguard.Worker, traps *fusefs.Traps, dir string) mountguard.PauseFunc {
	return func(ctx context.Context) (func(), error) {
		if traps.Spring("pause.brief") {
			brief, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			ctx = brief
		}
		resume, err := m.Pause(ctx)
		if err == nil && traps.Spring("pause.off") {
			resume()
			return nil, errors.New("the pause was called off")
		}
		if err == nil && traps.Spring("pause.copy") {
			err = os.WriteFile(filepath.Join(dir, "state"), w.State.Bytes(), 0o600)
		}
		return resume, err
	}
}

// mountRestarting is mountAs for restartEvery.
func mountRestarting(t testing.TB, attr *syscall.SysProcAttr, m string, options ...string) (string, *part) {
	t.Helper()
	dir, mounted, every := mountPoint(t), time.Now(), restartEvery
	p, err := startAs(attr, roleGuarded, append([]string{dir, m, "restart_every=" + every.String()}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		defer func() {
			if err := p.stop(); err != nil {
				t.Errorf("the guard of %s: %v", dir, err)
			}
		}()
		restarts, recoveries := metric(t, dir, "restarts_total"), metric(t, dir, "recoveries_total")
		t.Logf("%d restarts in %v", restarts, time.Since(mounted).Round(time.Second))
		if recoveries > 0 || restarts == 0 && time.Since(mounted) > every+waitTimeout {
			t.Errorf("%s has had %d restarts and %d crashes", dir, restarts, recoveries)
		}
	})
	return dir, p
}

// metric returns one of a mount's own metrics.
func metric(t testing.TB, mount, name string) int {
	t.Helper()
	return virtualValue(t, mount, "stats", "dfs_fuse_"+name+" ")
}

// virtualValue returns the number that follows the beginning of a line in a file of /.dfs. It reads
// only once, because a restart between two reads would fail the second.
func virtualValue(t testing.TB, mount, file, prefix string) (value int) {
	t.Helper()
	f, err := os.Open(filepath.Join(mount, ".dfs", file))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	text := make([]byte, 256*dfs.KiB)
	n, err := f.Read(text)
	if _, rest, _ := strings.Cut(string(text[:n]), "\n"+prefix); err == nil {
		_, err = fmt.Sscan(rest, &value)
	}
	if err != nil {
		t.Fatalf("%q in %s: %v", prefix, f.Name(), err)
	}
	return value
}
