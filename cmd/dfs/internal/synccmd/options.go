package synccmd

import (
	"context"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/exclude"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
)

// syncOptions says what a run of sync must do.
type syncOptions struct {
	src, dst       string // as on the command line
	plan, verbose  bool
	deletes        bool
	toTrash        bool
	removesFirst   bool
	forced         bool
	preserves      bool
	byChecksum     bool
	incremental    bool // --since or --incremental
	since          string
	window         time.Duration // modification times that differ by no more than this are equal
	excluded       *exclude.List
	maxDelete      int64
	bytesPerSecond int64 // 0: no limit

	rollback    bool // the run is part of `dfs snapshot rollback`
	onlyDeletes bool // it neither compares nor copies files
	silent      bool // it prints nothing, because it only counts for another run
}

// noDeleteLimit is maxDelete without --max-delete.
const noDeleteLimit = math.MaxInt64

func parseSync(ctx context.Context, sh *shell.Shell, args []string) (o syncOptions, err error) {
	for _, arg := range args {
		if arg == "" || arg == localScheme { // probably a variable that is not set
			return o, cli.Usagef("The path %q is empty", arg)
		}
	}
	opts := sh.Opts
	o = syncOptions{
		src: args[0], dst: args[1], plan: opts.On("plan") || opts.On("n"), verbose: opts.On("v"), deletes: opts.On("delete"),
		toTrash: opts.On("trash"), forced: opts.On("f"), preserves: opts.On("p"), byChecksum: opts.On("c"),
		incremental: opts.On("since") || opts.On("incremental"), since: opts["since"], removesFirst: opts.On("remove-first"),
	}
	if o.toTrash && strings.HasPrefix(o.dst, localScheme) {
		return o, cli.Usagef("Option --trash needs a destination in the cluster")
	}
	if opts.On("since") && dfs.CheckName([]byte(o.since)) != nil {
		return o, cli.Usagef("Option --since needs the name of a snapshot, not %q", o.since)
	}
	if text, ok := opts["modify-window"]; ok {
		seconds, err := strconv.ParseFloat(text, 64)
		if err != nil || !(seconds >= 0 && seconds <= math.MaxInt32) {
			return o, cli.Usagef("Option --modify-window needs a number of seconds, not %q", text)
		}
		o.window = time.Duration(seconds * float64(time.Second))
	}
	if o.maxDelete, err = parseMaxDelete(opts); err != nil {
		return o, err
	}
	if o.bytesPerSecond, err = cli.ParseLimit(opts); err != nil {
		return o, err
	}
	o.excluded, err = parseExclusions(ctx, sh)
	return o, err
}

// MaxDeleteFlag returns the option --max-delete.
func MaxDeleteFlag() shell.Flag {
	return shell.Flag{Name: "max-delete", Value: "n", Help: "change nothing if more than this many files and directories would be deleted"}
}

func parseMaxDelete(opts cli.Options) (int64, error) {
	text, ok := opts["max-delete"]
	if !ok {
		return noDeleteLimit, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return 0, cli.Usagef("Option --max-delete needs a number from 0 up, not %q", text)
	}
	return n, nil
}

func parseExclusions(ctx context.Context, sh *shell.Shell) (*exclude.List, error) {
	list := &exclude.List{}
	for _, pattern := range sh.Opts.All("exclude") {
		if err := list.Add(pattern); err != nil {
			return nil, cli.Usagef("Option --exclude: %v", err)
		}
	}
	for _, name := range sh.Opts.All("exclude-from") {
		data, err := readInput(ctx, sh, name)
		if err != nil {
			return nil, cli.WithPath(name, err)
		}
		if err := list.AddFile(data); err != nil {
			return nil, cli.Failuref(name, "%v", err)
		}
	}
	return list, nil
}

// readInput reads a local file, or standard input for "-".
func readInput(ctx context.Context, sh *shell.Shell, name string) ([]byte, error) {
	switch name {
	case "":
		return nil, os.ErrNotExist
	case "-":
		return io.ReadAll(cli.InterruptibleReader{Ctx: ctx, R: sh.Env.In})
	}
	return os.ReadFile(cli.LocalPath(name))
}
