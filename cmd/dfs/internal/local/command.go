package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// Command returns `dfs local`.
func Command(env *cli.Env) *cobra.Command {
	local := &cobra.Command{Use: "local", Short: "Run a cluster of separate processes on this machine"}
	cli.OnlySubcommands(env, local)
	var dir string
	var asJSON bool
	local.PersistentFlags().StringVar(&dir, "dir", "dfs-local", "the cluster's directory")
	local.PersistentFlags().BoolVar(&asJSON, "json", false, "print JSON")

	// within opens and locks the cluster, and runs do on it.
	within := func(create bool, do func(ctx context.Context, c *Cluster, args []string) error) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, args []string) error {
			c, release, err := OpenCluster(cmd.Context(), env, dir, create)
			if err != nil {
				return err
			}
			defer release()
			return do(cmd.Context(), c, args)
		}
	}
	eachNode := func(do func(ctx context.Context, c *Cluster, n *Node) error) func(context.Context, *Cluster, []string) error {
		return func(ctx context.Context, c *Cluster, args []string) error {
			for _, name := range args {
				n, err := c.node(name)
				if err != nil {
					return err
				}
				if err := do(ctx, c, n); err != nil {
					return err
				}
			}
			return nil
		}
	}

	var masters, chunkservers int
	var mountDir string
	var classes []string
	var encrypted, noGateway, history bool
	up := &cobra.Command{
		Use: "up", Short: "Start the cluster, or its stopped processes, and wait until it is ready", Args: cobra.NoArgs,
		RunE: within(true, func(ctx context.Context, c *Cluster, _ []string) error {
			if chunkservers < 1 || max(chunkservers, len(classes)) > 100 {
				return &cli.UsageError{Text: fmt.Sprintf("--chunkservers %d: expected 1 to 100", max(chunkservers, len(classes)))}
			}
			if masters != 1 && masters != 3 {
				return &cli.UsageError{Text: fmt.Sprintf("--masters %d: expected 1, or 3 to tolerate the failure of one", masters)}
			}
			if mountDir != "" {
				var err error
				if mountDir, err = filepath.Abs(mountDir); err != nil {
					return err
				}
			}
			if encrypted && !c.Encrypted && len(c.Nodes) > 0 {
				return &cli.UsageError{Text: c.Dir + " already has an unencrypted cluster; --encrypted applies only to a new cluster"}
			}
			c.Encrypted = c.Encrypted || encrypted
			isNew := len(c.Nodes) == 0
			c.Plan(masters, max(chunkservers, len(classes)), !noGateway, mountDir)
			if err := c.assignClasses(classes); err != nil {
				return err
			}
			if err := c.Up(ctx); err != nil {
				return err
			}
			env.RecordStarted(c.Masters)
			if history {
				if err := c.startHistory(ctx); err != nil {
					return fmt.Errorf("the cluster is running, but has no history: %w", err)
				}
			}
			c.warnOfTooFewServers()
			c.warnOfOtherVersions()
			c.prepareS3(ctx, isNew)
			c.printStatus(env.Out, asJSON)
			return nil
		}),
	}
	up.Flags().StringVar(&mountDir, "mount", "", "also mount the cluster on this directory, creating it if necessary; 'dfs local down' unmounts it")
	up.Flags().BoolVar(&encrypted, "encrypted", false, "create a cluster that uses TLS and admits only you and those who have a token (see 'dfs admin token')")
	up.Flags().BoolVar(&noGateway, "no-gateway", false, "do not add a gateway, which serves the web UI, WebHDFS and S3")
	up.Flags().BoolVar(&history, "history", false, "keep removed and overwritten files for a day, as 'dfs snapshot history on' does")
	up.Flags().IntVar(&masters, "masters", 1, "number of masters, 1 or 3; an existing cluster never shrinks")
	up.Flags().IntVar(&chunkservers, "chunkservers", 4, "number of chunkservers; an existing cluster never shrinks")
	up.Flags().StringSliceVar(&classes, "classes", nil, "classes of the first chunkservers, such as ssd,ssd,ssd; the others keep theirs, which is default at first")

	local.AddCommand(
		up,
		&cobra.Command{
			Use: "status", Short: "List the cluster's processes and their states", Args: cobra.NoArgs,
			RunE: within(false, func(_ context.Context, c *Cluster, _ []string) error {
				c.warnOfOtherVersions()
				c.printStatus(env.Out, asJSON)
				return nil
			}),
		},
		&cobra.Command{
			Use: "down", Short: "Stop all processes and keep the data", Args: cobra.NoArgs,
			RunE: within(false, func(ctx context.Context, c *Cluster, _ []string) error {
				env.DropCurrent(ctx, c.Masters)
				return c.Down(ctx)
			}),
		},
		&cobra.Command{
			Use: "stop NODE ...", Short: "Stop processes cleanly (SIGTERM)", Args: cobra.MinimumNArgs(1),
			RunE: within(false, eachNode(func(ctx context.Context, c *Cluster, n *Node) error { return c.stopNode(ctx, n) })),
		},
		&cobra.Command{
			Use: "kill NODE ...", Short: "Kill processes (SIGKILL)", Args: cobra.MinimumNArgs(1),
			RunE: within(false, eachNode(func(ctx context.Context, c *Cluster, n *Node) error {
				if err := n.Kill(ctx); err != nil {
					return fmt.Errorf("%s: %w", n.Name, err)
				}
				return nil
			})),
		},
		&cobra.Command{
			Use: "start NODE ...", Short: "Start stopped processes and wait until they are ready", Args: cobra.MinimumNArgs(1),
			RunE: within(false, func(ctx context.Context, c *Cluster, args []string) error {
				release, err := daemon.LockPorts(ctx, c.Logf)
				if err != nil {
					return err
				}
				defer release()
				err = eachNode(func(ctx context.Context, c *Cluster, n *Node) error {
					if n.Alive() {
						return nil
					}
					return c.Start(ctx, n)
				})(ctx, c, args)
				if err != nil {
					return err
				}
				c.warnOfOtherVersions()
				return c.waitServing(ctx, args)
			}),
		},
	)
	return local
}

// assignClasses gives the first chunkservers their classes, which take effect when they start.
func (c *Cluster) assignClasses(names []string) error {
	for i, n := range c.nodesOf(roleChunkserver)[:len(names)] {
		class, err := dfs.ParseClass(names[i])
		if err != nil {
			return cli.Usagef("--classes: %v", err)
		}
		if class != n.Class && n.Alive() {
			return fmt.Errorf("%s is running in the class %s; first run: dfs local stop --dir %s %s", n.Name, dfs.ClassName(n.Class), wording.Quote(c.Dir), n.Name)
		}
		n.Class = class
	}
	return nil
}

func (c *Cluster) startHistory(ctx context.Context) error {
	fsys, err := c.env.Dial(ctx, cli.Target{Masters: c.Masters, Source: c.path(ClusterFileName)})
	if err != nil {
		return err
	}
	return errors.Join(cli.StartHistory(ctx, fsys, "/"), fsys.Close())
}

// warnOfTooFewServers warns if there are fewer chunkservers than a write needs.
func (c *Cluster) warnOfTooFewServers() {
	s := config.DefaultMaster()
	if err := config.NewLayered("master", s).LoadEnv(c.env.Lookup); err != nil {
		return // the master has reported the error
	}
	if n := len(c.nodesOf(roleChunkserver)); n < s.MinReplicas {
		c.Logf("warning: files over %s cannot be written: writes need %d chunkservers (min_replicas), but the cluster has %d", cli.HumanSize(dfs.InlineMax), s.MinReplicas, n)
	}
}

// warnOfOtherVersions names the servers that run another version of dfs. A mount can replace its
// program by itself, so its recorded version says nothing.
func (c *Cluster) warnOfOtherVersions() {
	var names []string
	for _, n := range c.Nodes {
		if n.Role != RoleMount && n.Alive() && n.Version != c.env.Version {
			names = append(names, n.Name)
		}
	}
	if len(names) > 0 {
		c.Logf("warning: some processes still run another version of dfs (%s); restart them with 'dfs local stop' and 'dfs local start'",
			strings.Join(names, ", "))
	}
}

// printStatus prints a row per node.
func (c *Cluster) printStatus(w io.Writer, asJSON bool) {
	state := func(n Node) string {
		if n.Alive() {
			return "running"
		}
		return "stopped"
	}
	fields := map[string]any{"masters": c.Masters, "dir": c.Dir}
	gateway := c.describeGateway(fields)
	if asJSON {
		type row struct {
			Node
			State string `json:"state"`
		}
		rows := []row{}
		for _, n := range c.Nodes {
			rows = append(rows, row{n, state(n)})
		}
		fields["nodes"] = rows
		cli.EncodeJSON(w, fields, "")
		return
	}
	t := cli.Table{}
	t.Add("NODE", "STATE", "ADDRESS", "PID", "DATA", "LOG")
	for _, n := range c.Nodes {
		pid := "-"
		if n.Alive() {
			pid = fmt.Sprint(n.Pid)
		}
		t.Add(n.Name, state(n), cmp.Or(n.Address, "-"), pid, n.DataDir, n.LogFile)
	}
	t.Print(w)
	fmt.Fprint(w, gateway)
}
