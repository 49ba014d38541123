package main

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
)

const (
	completionTimeout = 2 * time.Second // the longest that a completion blocks the user's shell
	completionMax     = 1000            // the most names that a completion proposes
)

// completion returns the candidates for the next word of a verb's command line: options, or paths
// and other names from the cluster.
func (v *verb) completion(ctx context.Context, env *environ, args []string, word string) ([]string, cobra.ShellCompDirective) {
	if strings.HasPrefix(word, "-") {
		return v.optionsFor(word), cobra.ShellCompDirectiveNoFileComp
	}
	loose := *v // the command line may still lack operands
	loose.min, loose.max = 0, 0
	opts, operands, err := loose.parse(args)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	first := len(operands) == 0
	if strings.Contains(v.usage, "<localfile>") || first && strings.Contains(v.usage, "<localsrc>") || !first && strings.Contains(v.usage, "<localdst>") {
		return nil, cobra.ShellCompDirectiveDefault
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	quiet := *env
	quiet.err = io.Discard
	sh := &shell{env: &quiet, verb: v, opts: opts, out: bufio.NewWriter(io.Discard), messages: io.Discard}
	if sh.at, err = findCluster(&quiet, opts, append(operands, word)); err == nil {
		err = sh.dial(ctx)
	}
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer sh.fs.Close() // nothing was written
	if v.parent == "" || strings.Contains(v.usage, "<path>") {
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
func (v *verb) optionsFor(word string) []string {
	var fit []string
	for _, d := range slices.Concat(v.flags, globalFlags(v.printsJSON)) {
		spellings := []string{"--" + d.longName()}
		if !strings.HasPrefix(d.name, "--") {
			spellings = append(spellings, "-"+d.name)
		}
		for _, s := range spellings {
			if s != "--" && strings.HasPrefix(s, word) {
				fit = append(fit, s+"\t"+d.help)
			}
		}
	}
	return fit
}

// pathsFor returns the cluster's paths that begin with word. It omits names with unprintable
// characters, which could control a terminal.
func (sh *shell) pathsFor(ctx context.Context, word string) ([]string, cobra.ShellCompDirective) {
	typed, begin := word[:strings.LastIndexByte(word, '/')+1], word[strings.LastIndexByte(word, '/')+1:]
	errEnough := errors.New("enough")
	var fit []string
	directive := cobra.ShellCompDirectiveNoFileComp
	err := sh.fs.ReadDir(ctx, sh.env.locate(typed).path, func(i fileInfo) error {
		switch {
		case !strings.HasPrefix(i.Name, begin) || strings.ContainsFunc(i.Name, func(r rune) bool { return !unicode.IsPrint(r) }):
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
func (sh *shell) operandsFor(ctx context.Context, before []string) (all []string, directive cobra.ShellCompDirective) {
	first := len(before) == 0
	switch {
	case sh.verb.name == "safemode" && first:
		return []string{"get"}, 0
	case strings.Contains(sh.verb.usage, "<server>"):
		r, err := sh.fs.admin.ClusterReport(ctx)
		if err != nil {
			return nil, 0
		}
		for _, s := range r.Servers {
			all = append(all, s.Addr)
		}
	case (sh.verb.name == "token" || sh.verb.name == "expel") && first:
		return []string{"client", "monitor", "admin", "chunkserver"}, 0
	case sh.verb.name == "expel":
		members, err := sh.fs.admin.Members(ctx)
		if err != nil {
			return nil, 0
		}
		for _, m := range members {
			if m.Role == before[0] && !m.Expelled {
				all = append(all, m.Name)
			}
		}
	case sh.verb.name == "settings" && first:
		return []string{"set", "reset"}, 0
	case sh.verb.name == "settings":
		settings, err := sh.fs.admin.Settings(ctx)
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
