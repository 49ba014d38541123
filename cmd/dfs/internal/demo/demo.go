package demo

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/local"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// The demo runs a cluster of real processes. It stores many files and one large file, kills a
// chunkserver and the leader in the middle of a write, waits for repair, and verifies every byte.

const (
	demoMasters  = 3
	demoServers  = 4
	demoMinFiles = 10_000
	demoBigFile  = int64(dfs.GiB)
	// demoKillAt is how much of the large file is written when the chunkserver is killed.
	demoKillAt = demoBigFile * 2 / 5
	// demoKillLeaderAt is how much of the large file is written when the leader is killed.
	demoKillLeaderAt = demoBigFile * 7 / 10
	// demoDeadAfter shortens the time until the master declares a silent chunkserver dead, to keep
	// the demo brief.
	demoDeadAfter     = 3 * time.Second
	demoRepairTimeout = 10 * time.Minute
)

// demo holds the state and the measurements of one run.
type demo struct {
	env     *cli.Env
	cluster *local.Cluster
	tree    string
	big     int64
	begin   time.Time

	files, links, treeBytes int64
	treeTime                time.Duration
	bigSum                  [sha256.Size]byte
	bigTime, stall          time.Duration
	leader                  *local.Node // the leader that was killed
	failoverTime            time.Duration
	killed                  *local.Node
	killedRole              string
	killedAt                time.Time
	readFiles, readBytes    int64
	readTime, repairTime    time.Duration
	checked                 int64 // chunks
	restart                 time.Duration
	repaired                chan error // receives the result of watchRepair
}

// Command returns `dfs demo`.
func Command(env *cli.Env) *cobra.Command {
	var tree, dir, size string
	var keep bool
	c := &cobra.Command{
		Use: "demo", Short: "Kill a chunkserver and the leader during a write, then verify every byte", Args: cobra.NoArgs,
		Long: `Run a demonstration of fault tolerance on this machine. The demo starts 3 masters and 4 chunkservers as processes in a temporary directory, and stores the Go source tree and a large random file.
While it writes the large file, it kills (kill -9) a chunkserver that has a replica of the current chunk, and then the leader. It reads everything back through a new client and compares the SHA-256 of each file.
Finally it waits until every chunk has three replicas again, restarts the killed servers, prints the measurements and stops the cluster. The exit status is 0 only if every check passes.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var bytes conf.Size
			if err := bytes.UnmarshalText([]byte(size)); err != nil {
				return &cli.UsageError{Text: "--size: " + err.Error()}
			}
			return runDemo(cmd.Context(), env, tree, dir, int64(bytes), keep)
		},
	}
	c.Flags().StringVar(&tree, "tree", "", "directory to store (default: $(go env GOROOT))")
	c.Flags().StringVar(&dir, "dir", "", "directory for the cluster's data (default: a temporary directory)")
	c.Flags().StringVar(&size, "size", "1GiB", "size of the large file")
	c.Flags().BoolVar(&keep, "keep", false, "keep the cluster's directory after the demo")
	return c
}

func runDemo(ctx context.Context, env *cli.Env, tree, dir string, size int64, keep bool) (err error) {
	d := &demo{env: env, tree: tree, big: size, begin: env.Now()}
	if d.tree == "" {
		out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
		if err != nil {
			return fmt.Errorf("cannot find the Go source tree (go env GOROOT): %w; specify a directory with --tree", err)
		}
		d.tree = strings.TrimSpace(string(out))
	}
	if d.tree, err = filepath.EvalSymlinks(d.tree); err != nil {
		return err
	}
	if dir == "" {
		if dir, err = os.MkdirTemp("", "dfs-demo-"); err != nil {
			return err
		}
	}
	defer func() {
		if keep || err != nil {
			fmt.Fprintf(env.Err, "kept the cluster's directory: %s\n", dir)
			return
		}
		err = os.RemoveAll(dir)
	}()
	ctx, cancel := context.WithCancel(ctx)
	c, release, err := local.OpenCluster(ctx, env, dir, true)
	if err != nil {
		cancel()
		return err
	}
	defer release()
	d.cluster = c
	c.Extra = []string{"DFS_MASTER_DEAD_AFTER=" + demoDeadAfter.String()}
	c.Logf = d.logf
	defer func() {
		cancel()
		if d.repaired != nil {
			<-d.repaired // an earlier step failed, and its error is the one to report
		}
		if downErr := c.Down(context.WithoutCancel(ctx)); downErr != nil {
			err = errors.Join(err, downErr)
		}
		d.logf("stopped the cluster")
	}()
	for _, step := range []func(context.Context) error{d.start, d.storeTree, d.storeBig, d.readBack, d.awaitRepair, d.restartKilled} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	d.print()
	return nil
}

// logf prints a line with the seconds since the start.
func (d *demo) logf(format string, args ...any) {
	fmt.Fprintf(d.env.Out, "[%5.1f s] %s\n", d.env.Now().Sub(d.begin).Seconds(), fmt.Sprintf(format, args...))
}

// connect dials a new client.
func (d *demo) connect(ctx context.Context) (*client.Client, error) {
	return d.env.Dial(ctx, cli.Target{Masters: d.cluster.Masters, Source: "demo"})
}

func (d *demo) start(ctx context.Context) error {
	d.cluster.Plan(demoMasters, demoServers, false, "")
	if err := d.cluster.Up(ctx); err != nil {
		return err
	}
	d.logf("started %d masters (%s) and %d chunkservers as processes in %s", demoMasters, strings.Join(d.cluster.Masters, ", "), demoServers, d.cluster.Dir)
	return nil
}

// countTree counts the files, links and bytes of the source tree.
func (d *demo) countTree() error {
	err := filepath.WalkDir(d.tree, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		switch {
		case e.Type().IsRegular():
			info, err := e.Info()
			if err != nil {
				return err
			}
			d.files++
			d.treeBytes += info.Size()
		case e.Type()&fs.ModeSymlink != 0:
			d.links++
		}
		return nil
	})
	if err == nil && d.files < demoMinFiles {
		err = fmt.Errorf("%s has %d files, but the demo needs at least %d; specify another directory with --tree", d.tree, d.files, demoMinFiles)
	}
	return err
}

func (d *demo) storeTree(ctx context.Context) error {
	if err := d.countTree(); err != nil {
		return err
	}
	d.logf("storing %s: %d files, %s", d.tree, d.files, wording.Size(d.treeBytes))
	begin := d.env.Now()
	args := []string{"put", "--masters", strings.Join(d.cluster.Masters, ","), d.tree, "/tree"}
	quiet := *d.env
	quiet.ErrIsTerminal = false
	if code := shell.Run(ctx, &quiet, shell.VerbNamed(transfer.Verbs(), "put"), "put", args[1:]); code != cli.ExitDone {
		if cli.Interrupted(ctx) {
			return ctx.Err()
		}
		return fmt.Errorf("storing the tree failed (exit status %d)", code)
	}
	d.treeTime = d.env.Now().Sub(begin)
	d.logf("stored %d files in %.1f s (%.0f files/s)", d.files, d.treeTime.Seconds(), rate(d.files, d.treeTime))
	return nil
}

func rate(n int64, t time.Duration) float64 {
	return float64(n) / max(t.Seconds(), 1e-9)
}

// bigPath is the large file.
const bigPath = "/random.bin"

// storeBig writes the large file, and kills a chunkserver and the leader during the write.
func (d *demo) storeBig(ctx context.Context) error {
	fsys, err := d.connect(ctx)
	if err != nil {
		return err
	}
	defer fsys.Close() // readBack verifies what was written
	d.logf("writing %s of random bytes to %s", wording.Size(d.big), bigPath)
	begin := d.env.Now()
	f, err := fsys.CreateFile(ctx, bigPath, os.O_WRONLY|os.O_EXCL, 0o644, client.CreateOptions{Large: true})
	w, err := shell.NewWriter(ctx, f, err)
	if err != nil {
		return err
	}
	sum := sha256.New()
	random := rand.NewChaCha8([32]byte{'d', 'e', 'm', 'o'})
	buf := make([]byte, transfer.BufferSize)
	killAt, killLeaderAt := min(demoKillAt, d.big*2/5), min(demoKillLeaderAt, d.big*7/10)
	for at := int64(0); at < d.big; {
		part := buf[:min(int64(len(buf)), d.big-at)]
		random.Read(part) //nolint:errcheck // never fails
		sum.Write(part)
		if d.killed == nil && at >= killAt {
			if err := d.kill(ctx, fsys); err != nil {
				return err
			}
		}
		if d.leader == nil && at >= killLeaderAt {
			if err := d.killLeader(ctx, fsys); err != nil {
				return err
			}
		}
		before := d.env.Now()
		if _, err := w.Write(part); err != nil {
			return fmt.Errorf("writing at offset %d: %w", at, err)
		}
		if d.killed != nil {
			d.stall = max(d.stall, d.env.Now().Sub(before))
		}
		at += int64(len(part))
	}
	before := d.env.Now()
	if err := w.Close(); err != nil {
		return fmt.Errorf("closing %s: %w", bigPath, err)
	}
	d.bigTime = d.env.Now().Sub(begin)
	d.stall = max(d.stall, d.env.Now().Sub(before))
	sum.Sum(d.bigSum[:0])
	d.logf("wrote the file in %.1f s (%.0f MB/s); the longest write stall after the kills was %.2f s", d.bigTime.Seconds(),
		rate(d.big, d.bigTime)/1e6, d.stall.Seconds())
	return nil
}

// kill sends SIGKILL to a chunkserver that holds a replica of the chunk being written. It prefers
// the primary, which is the hardest case.
func (d *demo) kill(ctx context.Context, fsys *client.Client) error {
	chunks, err := fsys.Admin().Chunks(ctx, bigPath)
	if err != nil {
		return fmt.Errorf("finding the chunk that is being written: %w", err)
	}
	if len(chunks) == 0 {
		return errors.New("no chunk is being written")
	}
	last := chunks[len(chunks)-1]
	for i, r := range last.Replicas {
		at := slices.IndexFunc(d.cluster.Nodes, func(n local.Node) bool { return n.Address == r.Addr })
		if at < 0 {
			continue
		}
		n := &d.cluster.Nodes[at]
		d.killedRole = fmt.Sprintf("replica %d of %d", i+1, len(last.Replicas))
		if i == 0 {
			d.killedRole = "the primary"
		}
		d.killedAt = d.env.Now()
		if err := n.Kill(ctx); err != nil {
			return err
		}
		d.cluster.Reap(n)
		d.killed = n
		d.repaired = make(chan error, 1)
		go func() { d.repaired <- d.watchRepair(ctx) }()
		d.logf("kill -9 %s (pid %d): %s of chunk %d (%s), which is being written", n.Name, n.Pid, d.killedRole, last.Index, last.Chunk)
		return nil
	}
	return fmt.Errorf("no chunkserver of this cluster holds chunk %s", last.Chunk)
}

// killLeader kills the leader, and measures the time until its successor commits a mkdir.
func (d *demo) killLeader(ctx context.Context, fsys *client.Client) error {
	all, err := fsys.Admin().Masters(ctx)
	if err != nil {
		return fmt.Errorf("finding the leader: %w", err)
	}
	for _, m := range all {
		at := slices.IndexFunc(d.cluster.Nodes, func(n local.Node) bool { return n.Address == m.Addr })
		if !m.Leads || at < 0 {
			continue
		}
		n := &d.cluster.Nodes[at]
		pid := n.Pid
		if err := n.Kill(ctx); err != nil {
			return err
		}
		d.cluster.Reap(n)
		begin := d.env.Now()
		if _, err := fsys.NewDir(ctx, "/after", 0o755); err != nil {
			return fmt.Errorf("creating a directory after killing %s: %w", n.Name, err)
		}
		d.leader, d.failoverTime = n, d.env.Now().Sub(begin)
		d.logf("kill -9 %s (pid %d): the leader. A new leader committed a mkdir after %.2f s", n.Name, pid, d.failoverTime.Seconds())
		return nil
	}
	return errors.New("the cluster has no leader")
}

// readBack compares every stored file with its source, through a new client with empty caches.
func (d *demo) readBack(ctx context.Context) error {
	fsys, err := d.connect(ctx)
	if err != nil {
		return err
	}
	defer fsys.Close() // nothing was written
	d.logf("reading everything back through a new client")
	begin := d.env.Now()
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(transfer.FilesInFlight)
	var files, bytes, links atomic.Int64
	g.Go(func() error {
		r, err := fsys.Open(gctx, bigPath)
		if err != nil {
			return err
		}
		r = r.WithContext(gctx)
		sum := sha256.New()
		n, err := transfer.CopyFrames(gctx, sum, r)
		if err = errors.Join(err, r.Close()); err != nil {
			return err
		}
		bytes.Add(n)
		files.Add(1)
		if [sha256.Size]byte(sum.Sum(nil)) != d.bigSum {
			return fmt.Errorf("%s: SHA-256 differs", bigPath)
		}
		return nil
	})
	err = filepath.WalkDir(d.tree, func(path string, e fs.DirEntry, err error) error {
		if err != nil || gctx.Err() != nil {
			return errors.Join(err, gctx.Err())
		}
		rel, err := filepath.Rel(d.tree, path)
		if err != nil {
			return err
		}
		stored := shell.CleanPath("/tree/" + rel)
		switch {
		case e.Type().IsRegular():
			g.Go(func() error {
				n, err := sameFile(gctx, fsys, path, stored)
				files.Add(1)
				bytes.Add(n)
				return err
			})
		case e.Type()&fs.ModeSymlink != 0:
			g.Go(func() error {
				links.Add(1)
				return sameLink(gctx, fsys, path, stored)
			})
		}
		return nil
	})
	if waitErr := g.Wait(); waitErr != nil {
		return waitErr
	}
	if err != nil {
		return err
	}
	d.readTime, d.readFiles, d.readBytes = d.env.Now().Sub(begin), files.Load(), bytes.Load()
	if d.readFiles != d.files+1 || links.Load() != d.links || d.readBytes != d.treeBytes+d.big {
		return fmt.Errorf("read %d files and %d bytes, but stored %d files and %d bytes", d.readFiles, d.readBytes, d.files+1, d.treeBytes+d.big)
	}
	d.logf("verified the SHA-256 of all %d files", d.readFiles)
	return nil
}

// sameFile compares the SHA-256 of a local file with that of a stored one.
func sameFile(ctx context.Context, fsys *client.Client, local, stored string) (int64, error) {
	f, err := os.Open(local)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	r, err := fsys.Open(ctx, stored)
	if err != nil {
		return 0, err
	}
	r = r.WithContext(ctx)
	defer r.Close() // nothing was written
	want, got := sha256.New(), sha256.New()
	n, err := copyHash(ctx, got, r)
	if err != nil {
		return n, fmt.Errorf("%s: %w", stored, err)
	}
	if _, err := copyHash(ctx, want, f); err != nil {
		return n, err
	}
	if [sha256.Size]byte(got.Sum(nil)) != [sha256.Size]byte(want.Sum(nil)) {
		return n, fmt.Errorf("%s: SHA-256 differs from %s", stored, local)
	}
	return n, nil
}

// copyHash hashes all of r, with a buffer that suits small files.
func copyHash(ctx context.Context, h hash.Hash, r io.Reader) (int64, error) {
	n, err := io.CopyBuffer(struct{ io.Writer }{h}, struct{ io.Reader }{r}, make([]byte, 64<<10))
	return n, errors.Join(err, ctx.Err())
}

func sameLink(ctx context.Context, fsys *client.Client, local, stored string) error {
	want, err := os.Readlink(local)
	if err != nil {
		return err
	}
	info, err := fsys.Peek(ctx, stored, true)
	if err != nil {
		return err
	}
	if info.Attr.Target != want {
		return fmt.Errorf("%s points to %q, not %q", stored, info.Attr.Target, want)
	}
	return nil
}

// watchRepair runs in its own goroutine after the kill. It returns when the master no longer counts
// the killed server as live, has finished a scan of the chunks, and finds no replica missing.
func (d *demo) watchRepair(ctx context.Context) error {
	fsys, err := d.connect(ctx)
	if err != nil {
		return err
	}
	defer fsys.Close() // nothing was written
	late := time.After(demoRepairTimeout)
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for {
		r, err := fsys.Admin().ClusterReport(ctx)
		if err != nil {
			return fmt.Errorf("waiting for repair: %w", err)
		}
		silent := slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return s.Addr == d.killed.Address && s.State != "live" })
		if silent && r.RepairsScanned && r.UnderReplicated == 0 && r.Missing == 0 && r.RepairsRunning == 0 {
			// Confirm with fsck. Right after the server's failure, the report may not count its
			// chunks yet.
			at := d.env.Now()
			lacking := 0
			if _, err := fsys.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(client.Finding) error { lacking++; return nil }); err != nil {
				return fmt.Errorf("waiting for repair: %w", err)
			}
			if lacking == 0 {
				d.repairTime = at.Sub(d.killedAt)
				return nil
			}
		}
		select {
		case <-late:
			return fmt.Errorf("repair did not finish within %s: %d chunks are under-replicated and %d are missing",
				demoRepairTimeout, r.UnderReplicated, r.Missing)
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// awaitRepair waits until every chunk is fully replicated without the dead server.
func (d *demo) awaitRepair(ctx context.Context) error {
	d.logf("waiting until every chunk has %d replicas again", dfs.DefaultReplication)
	err := <-d.repaired
	d.repaired = nil
	if err != nil {
		return err
	}
	fsys, err := d.connect(ctx)
	if err != nil {
		return err
	}
	defer fsys.Close() // nothing was written
	return d.verifyReplicas(ctx, fsys)
}

// verifyReplicas checks every chunk with fsck, and asks the chunkservers about each replica of the
// large file.
func (d *demo) verifyReplicas(ctx context.Context, fsys *client.Client) error {
	totals, err := fsys.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(f client.Finding) error {
		return fmt.Errorf("fsck: %s chunk %d is %s (%d of %d replicas)", f.Path, f.Index, f.Problem, f.Live, f.Want)
	})
	if err != nil {
		return err
	}
	d.checked = totals.Chunks
	chunks, err := fsys.Admin().Chunks(ctx, bigPath)
	if err != nil {
		return err
	}
	for _, c := range chunks {
		if n := shell.ValidReplicas(c); n < dfs.DefaultReplication {
			return fmt.Errorf("chunk %d of %s has %d valid replicas", c.Index, bigPath, n)
		}
	}
	d.logf("repair finished %.1f s after the kill: all %d chunks have %d replicas", d.repairTime.Seconds(), d.checked, dfs.DefaultReplication)
	return nil
}

func (d *demo) restartKilled(ctx context.Context) error {
	begin := d.env.Now()
	for _, n := range []*local.Node{d.leader, d.killed} {
		if err := d.cluster.Start(ctx, n); err != nil {
			return err
		}
	}
	if err := d.cluster.WaitReady(ctx); err != nil {
		return err
	}
	d.restart = d.env.Now().Sub(begin)
	d.logf("restarted %s and %s", d.leader.Name, d.killed.Name)
	return nil
}

// print prints the tables of results.
func (d *demo) print() {
	t := cli.Table{Right: []bool{false, true, true, true, true, true}}
	t.Add("", "files", "bytes", "seconds", "MB/s", "files/s")
	row := func(what string, files, bytes int64, took time.Duration) {
		t.Add(what, fmt.Sprint(files), fmt.Sprint(bytes), fmt.Sprintf("%.1f", took.Seconds()),
			fmt.Sprintf("%.1f", rate(bytes, took)/1e6), fmt.Sprintf("%.0f", rate(files, took)))
	}
	row("store the Go tree", d.files, d.treeBytes, d.treeTime)
	row("store a large file", 1, d.big, d.bigTime)
	row("read everything back", d.readFiles, d.readBytes, d.readTime)
	fmt.Fprintln(d.env.Out)
	t.Print(d.env.Out)
	u := cli.Table{Right: []bool{false, true}}
	u.Add("longest write stall after killing "+d.killedRole+" and the leader", fmt.Sprintf("%.2f s", d.stall.Seconds()))
	u.Add("leader failover, until the next mkdir", fmt.Sprintf("%.2f s", d.failoverTime.Seconds()))
	u.Add("repair after the kill", fmt.Sprintf("%.1f s", d.repairTime.Seconds()))
	u.Add("restart of both servers", fmt.Sprintf("%.1f s", d.restart.Seconds()))
	u.Add("SHA-256 compared", fmt.Sprintf("%d files, 0 differ", d.readFiles))
	u.Add("fully replicated chunks", fmt.Sprintf("%d of %d", d.checked, d.checked))
	u.Add("total time", fmt.Sprintf("%.1f s", d.env.Now().Sub(d.begin).Seconds()))
	fmt.Fprintln(d.env.Out)
	u.Print(d.env.Out)
}
