package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/onclient/hdfspolicy"
	"dfs/internal/wording"
)

// fsckOptions have their own parser, because HDFS accepts them before and after the path.
type fsckOptions struct {
	files, blocks, locations, listCorrupt   bool
	racks, openForWrite, snapshots, storage bool
	lengths                                 bool
	resume                                  string // the cursor of an earlier run
}

func parseFsck(o fsckOptions, args []string) (fsckOptions, string, error) {
	path := ""
	for i := 0; i < len(args); i++ {
		switch a := args[i]; a {
		case "-resume", "--resume":
			if i++; i == len(args) || args[i] == "" {
				return o, "", cli.Usagef("fsck: -resume requires the cursor that an interrupted run has printed")
			}
			o.resume = args[i]
		case "-files":
			o.files = true
		case "-blocks":
			o.blocks = true
		case "-locations":
			o.locations = true
		case "-racks":
			o.locations, o.racks = true, true
		case "-openforwrite":
			o.openForWrite = true
		case "-includeSnapshots", "--include-snapshots":
			o.snapshots = true
		case "-storagepolicies":
			o.storage = true
		case "-lengths", "--lengths":
			o.lengths = true
		case "-showprogress": // a terminal always shows it
		case "-list-corruptfileblocks":
			o.listCorrupt = true
		default:
			if strings.HasPrefix(a, "-") {
				return o, "", cli.Usagef("fsck: Illegal option '%s'", a)
			}
			if path != "" {
				return o, "", cli.Usagef("fsck: can only operate on one path at a time '%s'", a)
			}
			path = a
		}
	}
	if path == "" {
		path = "/"
	}
	if o.locations && !o.blocks || o.blocks && !o.files {
		return o, "", cli.Usagef("fsck: -locations requires -blocks, and -blocks requires -files")
	}
	return o, path, nil
}

func runFsck(ctx context.Context, sh *shell.Shell, defaults fsckOptions, args []string) error {
	opts, path, err := parseFsck(defaults, args)
	if err != nil {
		return err
	}
	items, err := sh.Expand(ctx, path, true)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil || !items[0].Exists() {
		sh.Notify("FileSystem is inaccessible due to:\nFile does not exist: %s\nDFSck exiting.", path)
		return nil
	}
	o := items[0]
	begin := sh.Env.Now()
	found, totals, err := checkTree(ctx, sh, o, opts)
	if err != nil {
		return cli.WithPath(o.Shown, err)
	}
	unnamed, err := lostAndFound(ctx, sh, o)
	if err != nil {
		return cli.WithPath(o.Shown, err)
	}
	healthy := totals.MissingChunks == 0 && totals.CorruptChunks == 0 && totals.CutFiles == 0
	verdict := "HEALTHY"
	if !healthy {
		verdict = "CORRUPT"
	}
	switch {
	case sh.JSON:
		for _, f := range found {
			sh.PrintJSON(f)
		}
		end := map[string]any{"path": o.Shown, "status": verdict, "totals": totals}
		if len(unnamed) > 0 {
			end["found"] = unnamed
		}
		sh.PrintJSON(end)
	case opts.listCorrupt:
		files := int64(listCorrupt(sh, found))
		if opts.resume != "" { // the earlier run has listed its own
			files = max(files, totals.MissingFiles)
		}
		sh.Printf("The filesystem under path '%s' has %d CORRUPT files\n", o.Shown, files)
	default:
		from := "(auth:SIMPLE) from /127.0.0.1" // the text that HDFS prints
		if member := sh.FS.Member(); member != "" {
			from = "(auth:CERTIFICATE) from " + member
		}
		sh.Printf("FSCK started by %s %s for path %s at %s\n\n", sh.Env.User, from, o.Shown, begin.In(sh.Env.Zone).Format(hadoopDate))
		if opts.files {
			if err := fsckFiles(ctx, sh, o, opts); err != nil {
				return err
			}
		}
		report, reportErr := sh.FS.Cluster.ClusterReport(ctx)
		if reportErr == nil { // the findings are worth printing without it
			noteAbsentDisks(found, report)
		}
		fsckFindings(sh, found)
		adviseForTree(sh, o.Path, found)
		for _, dir := range slices.Sorted(maps.Keys(unnamed)) {
			sh.Printf("\n%s: %s with data that had no name in the restored backup; remove the directory when the data is no longer needed\n",
				dir, wording.Count(unnamed[dir], "file"))
		}
		if reportErr != nil {
			return reportErr
		}
		if n := report.Missing + report.Waiting - totals.MissingChunks; n > 0 && report.RepairsScanned && opts.snapshots && o.Path == "/" {
			sh.Printf("\nThe master counts %s without a good replica besides these, probably of removed files that are still open.\n"+
				"  To do: close those files, and check again. Keep all disks until then, because snapshots may need the chunks.\n",
				wording.Count(n, "chunk"))
		}
		if n := report.LostInHistory; n > 0 && !healthy {
			sh.Printf("\nOnly history has %s that cannot be read. No live file is affected by that.\n"+
				"  To do: wait until that history ends, or delete all history: dfs snapshot history clear\n", wording.Count(n, "chunk"))
		}
		sh.Printf("\nStatus: %s\n", verdict)
		fsckTotals(sh, totals, found, report)
		end := sh.Env.Now()
		sh.Printf("FSCK ended at %s in %d milliseconds\n\n\nThe filesystem under path '%s' is %s\n",
			end.In(sh.Env.Zone).Format(hadoopDate), end.Sub(begin).Milliseconds(), o.Shown, verdict)
	}
	if !healthy {
		return &cli.ExitError{Code: cli.ExitFailed}
	}
	return nil
}

// lostAndFound returns the lost+found directories, with the number of files in each. A restored
// master creates them for data that had no name in its backup. The result is empty unless o is the
// root.
func lostAndFound(ctx context.Context, sh *shell.Shell, o shell.Operand) (map[string]int, error) {
	found := map[string]int{}
	if o.Path != "/" {
		return found, nil
	}
	err := sh.FS.ReadDir(ctx, "/", func(i shell.FileInfo) error {
		if i.Mode.IsDir() && strings.HasPrefix(i.Name, "lost+found-") {
			found["/"+i.Name] = 0
		}
		return nil
	})
	for dir := range found {
		if err == nil {
			err = sh.FS.ReadDir(ctx, dir, func(shell.FileInfo) error { found[dir]++; return nil })
		}
	}
	if errors.Is(err, fs.ErrPermission) {
		err = nil // the directories belong to root
	}
	return found, err
}

// listCorrupt prints the missing and corrupt chunks, and returns the number of their files.
func listCorrupt(sh *shell.Shell, found []finding) int {
	files := map[string]bool{}
	for _, f := range found {
		if f.Problem == "missing" || f.Problem == "corrupt" {
			sh.Printf("%s\t%s\n", f.Chunk, f.Path)
			files[f.Path] = true
		}
	}
	return len(files)
}

// fsckFindings prints a line per problem, in HDFS's words.
func fsckFindings(sh *shell.Shell, all []finding) {
	var found []finding
	for _, f := range all {
		switch f.Problem {
		case client.OpenForWrite:
			sh.Printf("%s %d bytes, OPENFORWRITE:\n", f.Path, f.Length)
		case client.Misplaced:
			sh.Printf("\n%s:  Replica placement policy is violated for %s. It survives the loss of %v.\n", f.Path, f.Chunk, f.Survives)
		case client.Cut:
			sh.Printf("\n%s: CUT to %d bytes, but its replicas have %d\n", f.Path, f.Length, f.StoredLength)
			sh.Printf("  To do: stop its writers. To get the bytes back, run this on a mount: "+
				"truncate -s %d FILE && dd if=FILE of=FILE bs=1M conv=notrunc,fsync\n", f.StoredLength)
		case client.Storage:
			sh.Printf("%s %d bytes, %d block(s) erasure-coded, %d outside their class\n", f.Path, f.Length, f.CodedChunks, f.OutsideClass)
		default:
			found = append(found, f)
		}
	}
	for i, f := range found {
		switch {
		case f.Problem == "missing" && f.isCoded() && !f.StateLost:
			sh.Printf("\n%s: MISSING chunk %d %s of size %d B: %s\n", f.Path, f.Index, f.Chunk, f.Length, f.fragmentsText())
		case f.Problem == "missing":
			sh.Printf("\n%s: MISSING chunk %d %s of size %d B\n", f.Path, f.Index, f.Chunk, f.Length)
		case f.Problem == client.GivenUp:
			sh.Printf("\n%s: chunk %d %s of size %d B was given up, and cannot be read\n", f.Path, f.Index, f.Chunk, f.Length)
		case f.Problem == "corrupt" && f.isCoded():
			sh.Printf("\n%s: CORRUPT chunk %d %s: %s\n", f.Path, f.Index, f.Chunk, f.fragmentsText())
		case f.isCoded():
			sh.Printf("\n%s:  Under replicated %s. %s.\n", f.Path, f.Chunk, f.fragmentsText())
		case f.Problem == "corrupt":
			sh.Printf("\n%s: CORRUPT chunk %d %s: %d of %d replicas are good\n", f.Path, f.Index, f.Chunk, f.Live, f.Want)
		default:
			sh.Printf("\n%s:  Under replicated %s. Target Replicas is %d but found %d live replica(s).\n", f.Path, f.Chunk, f.Want, f.Live)
		}
		printRemnants(sh, f.Left)
		if i+1 == len(found) || found[i+1].Path != f.Path {
			advise(sh, found[:i+1])
		}
	}
}

// fsckFiles lists what was checked, as -files, -blocks and -locations do.
func fsckFiles(ctx context.Context, sh *shell.Shell, o shell.Operand, opts fsckOptions) error {
	return sh.Walk(ctx, o, func(ctx context.Context, item shell.Operand) error {
		switch {
		case item.IsDir():
			sh.Printf("%s <dir>\n", item.Shown)
			return nil
		case !item.Info.Mode.IsRegular():
			return nil
		}
		chunks, err := sh.FS.Chunks(ctx, item.Path)
		if err != nil {
			return err
		}
		state, form := " OK", fmt.Sprintf("replicated: replication=%d", item.Info.Replication)
		for _, c := range chunks {
			switch live := shell.ValidReplicas(c); {
			case live < c.Needed():
				state = "MISSING"
			case live < c.Wanted() && state == " OK":
				state = fmt.Sprintf(" Under replicated %s", c.Chunk)
			}
			if c.Coded() {
				form = "erasure-coded: policy=" + hdfspolicy.OfCode(c.Code()).Name
			}
		}
		sh.Printf("%s %d bytes, %s, %d block(s): %s\n", item.Shown, item.Info.Size, form, len(chunks), state)
		if !opts.blocks {
			return nil
		}
		for _, c := range chunks {
			sh.Printf("%d. %s_%d len=%d Live_repl=%d", c.Index, c.Chunk, c.Version, c.Length, shell.ValidReplicas(c))
			if c.Coded() {
				sh.Printf(" code=%s", c.Code())
			}
			if opts.locations {
				var at []string
				for _, r := range c.Replicas {
					if opts.racks {
						r.Addr = rackPath(r.Rack) + "/" + r.Addr
					}
					at = append(at, r.Addr)
				}
				sh.Printf("  [%s]", strings.Join(at, ", "))
			}
			fmt.Fprintln(sh.Out)
		}
		fmt.Fprintln(sh.Out)
		return nil
	})
}

// finding is one problem that fsck found. Problem is "missing", "under-replicated", "corrupt",
// "given-up", "misplaced", "cut", with -openforwrite "open", or with -storagepolicies "storage".
type finding struct {
	Path    string `json:"path"`
	Chunk   string `json:"chunk"`
	Index   int64  `json:"index"`
	Problem string `json:"problem"`
	Live    int    `json:"live"`
	Want    int    `json:"want"`
	Length  int64  `json:"length"`

	Left       []remnant `json:"left,omitempty"`       // the surviving replicas of a chunk without a good one
	Revertible bool      `json:"revertible,omitempty"` // by 'dfs admin revert'

	Snapshot  client.Index `json:"snapshot,omitempty"`   // the one into which Path leads
	Ownerless bool         `json:"ownerless,omitempty"`  // only snapshots need the chunk
	StateLost bool         `json:"state_lost,omitempty"` // the snapshot has lost it, whatever replicas there are

	Code         string `json:"code,omitempty"`         // such as "4+2"; Live is then one more than the fragments that may still be lost
	Fragments    *int   `json:"fragments,omitempty"`    // the good ones of a coded chunk
	Class        string `json:"class,omitempty"`        // omitted for the default class
	CodedChunks  int64  `json:"coded_chunks,omitempty"` // this and the next are for "storage"
	OutsideClass int64  `json:"outside_class,omitempty"`

	Survives *client.Margin `json:"survives,omitempty"` // for "misplaced"

	StoredLength int64 `json:"stored_length,omitempty"` // for "cut"

	code client.Code
}

func (f finding) isCoded() bool { return f.Code != "" }

// fragmentsText describes the fragments of a coded chunk.
func (f finding) fragmentsText() string {
	return fmt.Sprintf("%d of %d fragments are good, and the code %s needs %d", *f.Fragments, f.code.Fragments(), f.Code, f.code.Data)
}

func findingOf(f client.Finding) finding {
	found := finding{Path: f.Path, Chunk: f.Chunk.String(), Index: f.Index, Problem: f.Problem, Live: f.Live, Want: f.Want, Length: f.Length}
	found.Snapshot, found.Ownerless, found.StateLost = f.Snapshot, f.Ownerless, f.StateLost
	found.CodedChunks, found.OutsideClass = f.CodedChunks, f.OutsideClass
	found.Survives, found.StoredLength = f.Margin, f.StoredLength
	if f.Class != dfs.DefaultClass {
		found.Class = f.Class
	}
	if f.Code.Data > 0 {
		found.code, found.Code, found.Fragments = f.Code, f.Code.String(), &f.Fragments
	}
	if f.Left != nil {
		found.Revertible = f.Left.Revertible
		for _, m := range f.Left.Replicas {
			found.Left = append(found.Left, remnantOf(m))
		}
	}
	return found
}
