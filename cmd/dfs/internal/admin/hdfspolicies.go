package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/hdfspolicy"
	"dfs/internal/wording"
)

// This file has the verbs that exist for the scripts of `hdfs ec` and `hdfs storagepolicies`.

func pathFlag(help string) shell.Flag { return shell.Flag{Name: "path", Value: "path", Help: help} }

func policyFlag(help string) shell.Flag { return shell.Flag{Name: "policy", Value: "name", Help: help} }

// ECVerbs returns the verbs of `dfs ec`.
func ECVerbs() []*shell.Verb {
	dir, policy := pathFlag("the directory"), policyFlag("a policy such as RS-3-2-1024k, which is the code 3+2")
	return hadoopGroup("ec", []*shell.Verb{
		{
			Name: "setPolicy", Usage: "-path <path> [-policy <name> | -replicate]", Short: "Set the code of a directory's storage policy",
			Long: `The other parts of the policy stay. The default is ` + hdfspolicy.DefaultEC + `. Existing and new files are coded once they are idle, by default after a day.

Example:
  dfs ec -setPolicy -path /archive -policy RS-4-2-1024k`,
			Flags:        []shell.Flag{dir, policy, {Name: "replicate", Help: "code no files here, and replicate those that are coded"}},
			PrefersAdmin: true, Run: runSetEC,
		},
		{
			Name: "getPolicy", OnlyReads: true, Usage: "-path <path>", Short: "Print the code that applies to a path",
			Flags: []shell.Flag{pathFlag("a file or a directory")}, Run: runGetEC,
		},
		{
			Name: "unsetPolicy", Usage: "-path <path>", Short: "Give a directory the code of its parent again",
			Long:  "If that leaves a policy without a code, its coded files are replicated again.",
			Flags: []shell.Flag{dir}, PrefersAdmin: true, Run: unsetPart(hdfspolicy.UnsetCode, "erasure coding"),
		},
		{Name: "listPolicies", Short: "List HDFS's built-in policies; any other RS-k-m-1024k works too", Run: runListEC},
		{Name: "listCodecs", Short: "List HDFS's codecs, all of which dfs replaces by its own", Run: runListCodecs},
		{Name: "enablePolicy", Usage: "-policy <name>", Short: "Check the name of a policy; all are enabled", Flags: []shell.Flag{policy}, Run: runEnableEC},
		{
			Name: "verifyClusterSetup", Usage: "[-policy <name> ...]", Short: "Check that a class has enough chunkservers for some policies",
			Long: "The default is " + hdfspolicy.DefaultEC + ".", Flags: []shell.Flag{policy}, Max: shell.NoLimit, Run: runVerifyEC,
		},
	})
}

// StoragePolicyVerbs returns the verbs of `dfs storagepolicies`.
func StoragePolicyVerbs() []*shell.Verb {
	dir, either := pathFlag("the directory"), pathFlag("a file or a directory")
	return hadoopGroup("storagepolicies", []*shell.Verb{
		{
			Name: "setStoragePolicy", Usage: "-path <path> -policy <name>", Short: "Set the class of a directory's storage policy",
			Long: `The other parts of the policy stay. New data goes to the class at once, and existing files move once they are idle, by default after a day.

Example:
  dfs storagepolicies -setStoragePolicy -path /scratch -policy ALL_SSD`,
			Flags:        []shell.Flag{dir, policyFlag("HOT, COLD, ALL_SSD or ALL_NVDIMM, for the class default, archive, ssd or nvdimm")},
			PrefersAdmin: true, Run: runSetStorage,
		},
		{Name: "getStoragePolicy", OnlyReads: true, Usage: "-path <path>", Short: "Print the class that applies to a path", Flags: []shell.Flag{either}, Run: runGetStorage},
		{
			Name: "unsetStoragePolicy", Usage: "-path <path>", Short: "Give a directory the class of its parent again",
			Flags: []shell.Flag{dir}, PrefersAdmin: true, Run: unsetPart(hdfspolicy.UnsetClass, "storage"),
		},
		{Name: "listPolicies", Short: "List those of HDFS's policies that correspond to a class", Run: runListStorage},
		{
			Name: "satisfyStoragePolicy", Usage: "-path <path>", Short: "Check that a path exists; the leader moves data by itself",
			Flags: []shell.Flag{either}, Run: runSatisfy,
		},
	})
}

// hadoopGroup completes the verbs of a group. Those that do not set Max refuse operands.
func hadoopGroup(parent string, verbs []*shell.Verb) []*shell.Verb {
	for _, v := range verbs {
		v.Parent = parent
		if run := v.Run; v.Max == 0 {
			v.Run = func(ctx context.Context, sh *shell.Shell, args []string) error {
				if err := noOperands(args); err != nil {
					return err
				}
				return run(ctx, sh, nil)
			}
		}
	}
	return verbs
}

// requiredOption returns the value of an option that must be given.
func requiredOption(sh *shell.Shell, name string) (string, error) {
	if sh.Opts[name] == "" {
		return "", cli.Usagef("Specify the %s with -%[1]s", name)
	}
	return sh.Opts[name], nil
}

// pathOption returns the one file or directory that -path names.
func pathOption(ctx context.Context, sh *shell.Shell) (shell.Operand, error) {
	arg, err := requiredOption(sh, "path")
	if err != nil {
		return shell.Operand{}, err
	}
	switch items, err := deletecheck.Expand(ctx, sh, arg, true); {
	case err != nil:
		return shell.Operand{}, err
	case len(items) > 1:
		return shell.Operand{}, cli.Failuref(arg, "Too many matches")
	case !items[0].Exists():
		return shell.Operand{}, cli.Failure(arg, fs.ErrNotExist)
	default:
		return items[0], nil
	}
}

// changePart changes the policy of the directory that -path names, and prints what it has done.
func changePart(ctx context.Context, sh *shell.Shell, done string, change func(dir shell.Operand) error) error {
	if err := sh.RequireSuperuser(); err != nil {
		return err
	}
	o, err := pathOption(ctx, sh)
	switch {
	case err != nil:
		return err
	case !o.IsDir():
		return cli.Failuref(o.Shown, "Not a directory: only directories have policies")
	}
	if err := deletecheck.CheckLiveDir(o); err != nil {
		return err
	}
	err = change(o)
	if refusal, ok := errors.AsType[*client.RefusedError](err); ok {
		return cli.Failuref(o.Shown, "%s. 'dfs policy set' has all options", strings.TrimSuffix(refusal.Reason, "."))
	}
	if err != nil {
		return cli.Explain(o.Shown, err)
	}
	sh.Printf("%s %s\n", done, o.Shown)
	return nil
}

func unsetPart(unset func(context.Context, client.Admin, string) error, kind string) func(context.Context, *shell.Shell, []string) error {
	return func(ctx context.Context, sh *shell.Shell, _ []string) error {
		return changePart(ctx, sh, "Unset "+kind+" policy from", func(dir shell.Operand) error { return unset(ctx, sh.FS.Admin(), dir.Path) })
	}
}

func runSetEC(ctx context.Context, sh *shell.Shell, _ []string) error {
	name, named := sh.Opts["policy"]
	switch {
	case named && sh.Opts.On("replicate"):
		return cli.Usagef("-policy and -replicate cannot be combined")
	case sh.Opts.On("replicate"):
		name = hdfspolicy.Replication
	case !named:
		name = hdfspolicy.DefaultEC
	}
	code, err := hdfspolicy.ParseEC(name)
	if err != nil {
		return err
	}
	return changePart(ctx, sh, "Set "+name+" erasure coding policy on", func(dir shell.Operand) error {
		p, err := hdfspolicy.SetCode(ctx, sh.FS.Admin(), dir.Path, code)
		if err == nil && code.Data > 0 && p.After > 0 {
			sh.Notify("%s: existing and new files are coded once they are idle; 'dfs policy status %s' shows the progress", sh.As, wording.QuoteOperand(dir.Shown))
		}
		return err
	})
}

func runGetEC(ctx context.Context, sh *shell.Shell, _ []string) error {
	o, err := pathOption(ctx, sh)
	if err != nil {
		return err
	}
	p, err := hdfspolicy.ECAt(ctx, sh.FS.Admin(), o.Path)
	if err == nil {
		sh.Printf("%s\n", cmp.Or(p.Name, "The erasure coding policy of "+o.Shown+" is unspecified"))
	}
	return cli.WithPath(o.Shown, err)
}

func runListEC(_ context.Context, sh *shell.Shell, _ []string) error {
	sh.Printf("Erasure Coding Policies:\n")
	for _, p := range hdfspolicy.ECPolicies() {
		sh.Printf("ErasureCodingPolicy=[Name=%s, Schema=[ECSchema=[Codec=%s, numDataUnits=%d, numParityUnits=%d]], CellSize=%d, Id=%d], State=ENABLED\n",
			p.Name, p.Codec, p.Code.Data, p.Code.Parity, hdfspolicy.CellBytes, p.ID)
	}
	return nil
}

func runListCodecs(_ context.Context, sh *shell.Shell, _ []string) error {
	sh.Printf("Erasure Coding Codecs: Codec [Coder List]\n")
	for _, codec := range []string{"RS", "RS-LEGACY", "XOR"} {
		sh.Printf("\t%s [%s]\n", codec, strings.ToUpper(hdfspolicy.Coder))
	}
	return nil
}

func runEnableEC(_ context.Context, sh *shell.Shell, _ []string) error {
	name, err := requiredOption(sh, "policy")
	if err == nil {
		_, err = hdfspolicy.ParseEC(name)
	}
	if err == nil {
		sh.Printf("Erasure coding policy %s is enabled\n", name)
	}
	return err
}

func runVerifyEC(ctx context.Context, sh *shell.Shell, args []string) error {
	names, needed := append([]string{cmp.Or(sh.Opts["policy"], hdfspolicy.DefaultEC)}, args...), 0
	for _, name := range names {
		code, err := hdfspolicy.ParseEC(name)
		if err != nil {
			return err
		}
		needed = max(needed, code.Fragments())
	}
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return err
	}
	most := 0
	for _, c := range r.Classes {
		most = max(most, c.LiveServers)
	}
	if most < needed {
		return fmt.Errorf("%d chunkservers of one class are required for %s, but the largest class has %d", needed, strings.Join(names, ", "), most)
	}
	sh.Printf("The cluster setup can support EC policies: %s\n", strings.Join(names, ", "))
	return nil
}

func runSetStorage(ctx context.Context, sh *shell.Shell, _ []string) error {
	name, err := requiredOption(sh, "policy")
	if err != nil {
		return err
	}
	class, err := hdfspolicy.ParseStorage(name)
	if err != nil {
		return err
	}
	return changePart(ctx, sh, "Set storage policy "+name+" on", func(dir shell.Operand) error {
		p, err := hdfspolicy.SetClass(ctx, sh.FS.Admin(), dir.Path, class)
		if err == nil && p.IdleClass != p.Class {
			sh.Notify("%s: idle files still move to the class %s; 'dfs policy set' changes that", sh.As, p.IdleClass)
		}
		return err
	})
}

// storageText formats a policy as HDFS does.
func storageText(p hdfspolicy.Storage) string {
	return fmt.Sprintf("BlockStoragePolicy{%s:%d, storageTypes=[%s], creationFallbacks=[], replicationFallbacks=[]}", p.Name, p.ID, p.Type)
}

func runGetStorage(ctx context.Context, sh *shell.Shell, _ []string) error {
	o, err := pathOption(ctx, sh)
	if err != nil {
		return err
	}
	switch p, err := sh.FS.Admin().PolicyAt(ctx, o.Path); {
	case err != nil:
		return cli.WithPath(o.Shown, err)
	case p == nil:
		sh.Printf("The storage policy of %s is unspecified\n", o.Shown)
	default:
		sh.Printf("The storage policy of %s:\n%s\n", o.Shown, storageText(hdfspolicy.OfClass(p.Class)))
	}
	return nil
}

func runListStorage(_ context.Context, sh *shell.Shell, _ []string) error {
	sh.Printf("Block Storage Policies:\n")
	for _, p := range hdfspolicy.StoragePolicies() {
		sh.Printf("\t%s\n", storageText(p))
	}
	return nil
}

func runSatisfy(ctx context.Context, sh *shell.Shell, _ []string) error {
	o, err := pathOption(ctx, sh)
	if err == nil {
		sh.Printf("Scheduled blocks to move based on the current storage policy on %s\n", o.Shown)
	}
	return err
}
