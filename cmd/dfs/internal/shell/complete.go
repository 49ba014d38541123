package shell

import (
	"bufio"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
)

const (
	completionTimeout = 2 * time.Second // the longest that a completion blocks the user's shell
	completionMax     = 1000            // the most names that a completion proposes
)

// Completion returns the candidates for the next word of a verb's command line: options, or paths
// and other names from the cluster.
func (v *Verb) Completion(ctx context.Context, env *cli.Env, args []string, word string) ([]string, cobra.ShellCompDirective) {
	if strings.HasPrefix(word, "-") {
		return v.optionsFor(word), cobra.ShellCompDirectiveNoFileComp
	}
	loose := *v // the command line may still lack operands
	loose.Min, loose.Max = 0, 0
	opts, operands, err := loose.Parse(args)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	first := len(operands) == 0
	if strings.Contains(v.Usage, "<localfile>") || first && strings.Contains(v.Usage, "<localsrc>") || !first && strings.Contains(v.Usage, "<localdst>") {
		return nil, cobra.ShellCompDirectiveDefault
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	quiet := *env
	quiet.Err = io.Discard
	sh := &Shell{Env: &quiet, Verb: v, Opts: opts, Out: bufio.NewWriter(io.Discard), messages: io.Discard}
	if sh.configure() != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if sh.At, err = sh.Properties.FindCluster(sh.Env, opts, append(operands, word)); err == nil {
		err = sh.dial(ctx)
	}
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer sh.FS.Close() // nothing was written
	if v.Parent == "" || v.PrefersAdmin || strings.Contains(v.Usage, "<path>") {
		return sh.pathsFor(ctx, word)
	}
	all, directive := sh.operandsFor(ctx, operands)
	var fit []string
	for _, one := range all {
		if strings.HasPrefix(one, word) {
			fit = append(fit, one)
		}
	}
	return fit, directive | cobra.ShellCompDirectiveNoFileComp
}

// optionsFor returns the options that begin with word, each with its help text.
func (v *Verb) optionsFor(word string) []string {
	var fit []string
	for _, d := range slices.Concat(v.Flags, GlobalFlags(v.PrintsJSON)) {
		spellings := []string{"--" + d.longName()}
		if !strings.HasPrefix(d.Name, "--") {
			spellings = append(spellings, "-"+d.Name)
		}
		for _, s := range spellings {
			if s != "--" && strings.HasPrefix(s, word) {
				fit = append(fit, s+"\t"+d.Help)
			}
		}
	}
	return fit
}

// pathsFor returns the cluster's paths that begin with word. It omits names with unprintable
// characters, which could control a terminal.
func (sh *Shell) pathsFor(ctx context.Context, word string) ([]string, cobra.ShellCompDirective) {
	typed, begin := word[:strings.LastIndexByte(word, '/')+1], word[strings.LastIndexByte(word, '/')+1:]
	errEnough := errors.New("enough")
	var fit []string
	directive := cobra.ShellCompDirectiveNoFileComp
	dir, err := sh.Locate(ctx, typed)
	if err != nil {
		return nil, directive
	}
	err = sh.FS.ReadDir(ctx, dir.Path, func(i FileInfo) error {
		switch {
		case !strings.HasPrefix(i.Name, begin) || strings.ContainsFunc(i.Name, func(r rune) bool { return !unicode.IsGraphic(r) }):
		case i.Mode.IsDir():
			fit = append(fit, typed+i.Name+"/")
			directive |= cobra.ShellCompDirectiveNoSpace
		default:
			fit = append(fit, typed+i.Name)
		}
		if len(fit) == completionMax {
			return errEnough
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return fit, directive
}

// operandsFor returns the candidates for the next operand of an admin command.
func (sh *Shell) operandsFor(ctx context.Context, before []string) (all []string, directive cobra.ShellCompDirective) {
	first := len(before) == 0
	switch {
	case sh.Verb.Name == "safemode" && first:
		return []string{"get", "enter", "leave", "wait"}, 0
	case strings.Contains(sh.Verb.Usage, "<server>"):
		r, err := sh.FS.Cluster.ClusterReport(ctx)
		if err != nil {
			return nil, 0
		}
		for _, s := range r.Servers {
			all = append(all, s.Addr)
		}
	case (sh.Verb.Name == "token" || sh.Verb.Name == "expel") && first:
		return []string{"client", "monitor", "admin", "chunkserver"}, 0
	case sh.Verb.Name == "expel":
		members, err := sh.FS.Cluster.Members(ctx)
		if err != nil {
			return nil, 0
		}
		for _, m := range members {
			if m.Role == before[0] && !m.Expelled {
				all = append(all, m.Name)
			}
		}
	case sh.Verb.Name == "settings" && first:
		return []string{"set", "reset"}, 0
	case sh.Verb.Name == "settings":
		settings, err := sh.FS.Cluster.Settings(ctx)
		if err != nil {
			return nil, 0
		}
		for _, s := range settings {
			if before[0] == "set" {
				s.Name, directive = s.Name+"=", cobra.ShellCompDirectiveNoSpace
			}
			all = append(all, s.Name)
		}
	}
	return all, directive
}
