package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/internal/dfs"
)

// clientsRole runs caching clients, each with its own connection. Its arguments are the run's
// directory, the master's address and the number of clients. It reads one command per line, and
// answers each with a number:
//
//	idle        does nothing
//	busy        makes each client read the attributes every readInterval from now on
//	check MODE  fails unless each client sees MODE, and waits until each has cached it
//	holders     counts the clients that have the first directory cached
//	lost        counts the lost sessions
func clientsRole(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return errors.New("usage: scale clients DIR MASTER COUNT")
	}
	n, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	cfg := (&env{dir: args[0]}).clientConfig(args[1])
	cfg.CacheNames, cfg.DialTimeout = true, time.Minute
	all := make([]cachingClient, n)
	if err := eachClient(all, func(c *cachingClient) error { return c.connect(ctx, cfg) }); err != nil {
		return err
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		answer := 0
		switch command, arg, _ := strings.Cut(lines.Text(), " "); command {
		case "idle":
		case "busy":
			for i := range all {
				readers.Go(func() { all[i].keepReading(ctx, readInterval*time.Duration(i)/time.Duration(n)) })
			}
		case "check":
			mode, err := strconv.ParseUint(arg, 10, 32)
			if err != nil {
				return err
			}
			if err := eachClient(all, func(c *cachingClient) error { return c.check(ctx, fs.FileMode(mode)) }); err != nil {
				return err
			}
		case "holders":
			for _, c := range all {
				if _, ok := c.Inodes().Known(c.dirs[0]); ok {
					answer++
				}
			}
		case "lost":
			for _, c := range all {
				answer += int(c.Inodes().Contact().LostSessions)
			}
		default:
			return fmt.Errorf("unknown command %q", command)
		}
		fmt.Println(answer)
	}
	return lines.Err()
}

// eachClient calls do for all clients, for some of them at a time.
func eachClient(all []cachingClient, do func(*cachingClient) error) error {
	var g errgroup.Group
	g.SetLimit(8)
	for i := range all {
		g.Go(func() error { return do(&all[i]) })
	}
	return g.Wait()
}

// cachingClient is a client that reads the attributes of the row's directories, as a mount would.
type cachingClient struct {
	*client.Client
	dirs []dfs.InodeID
}

func (c *cachingClient) connect(ctx context.Context, cfg client.Config) (err error) {
	if c.Client, err = client.Dial(ctx, cfg); err != nil {
		return err
	}
	for _, name := range []string{firstDir, secondDir} {
		attr, err := c.Inodes().Lookup(ctx, client.ProcessCaller(), dfs.RootInode, []byte(name))
		if err != nil {
			return err
		}
		c.dirs = append(c.dirs, attr.Inode)
	}
	return nil
}

// readInterval is how often a busy client reads. After a recall each read goes to the master, and
// 10,000 clients that read more often would saturate two cores that they share with it.
const readInterval = 20 * time.Second

// keepReading reads the attributes after delay, and then every readInterval until ctx ends.
func (c *cachingClient) keepReading(ctx context.Context, delay time.Duration) {
	for ; pause(ctx, delay) == nil; delay = readInterval {
		for _, dir := range c.dirs {
			if _, err := c.Inodes().GetAttr(ctx, dir); err != nil && ctx.Err() == nil {
				fmt.Fprintln(os.Stderr, err) // check decides whether the run fails
			}
		}
	}
}

// check reads each directory until it is cached, and fails if any read shows another mode.
func (c *cachingClient) check(ctx context.Context, mode fs.FileMode) error {
	for _, dir := range c.dirs {
		for {
			attr, err := c.Inodes().GetAttr(ctx, dir)
			if err != nil {
				return err
			}
			if attr.Mode.Perm() != mode {
				return fmt.Errorf("a client sees mode %o after the change to %o", attr.Mode.Perm(), mode)
			}
			if _, cached := c.Inodes().Known(dir); cached {
				break
			}
			if err := pause(ctx, 20*time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}
