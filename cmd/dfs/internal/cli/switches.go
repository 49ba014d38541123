package cli

import (
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FlagUsages describes flags as pflag does, but prints a switch as people type it: "--force", and
// not "--force[=true|false]".
func FlagUsages(flags *pflag.FlagSet) string {
	plain := pflag.NewFlagSet(flags.Name(), pflag.ContinueOnError)
	plain.SortFlags = flags.SortFlags
	flags.VisitAll(func(f *pflag.Flag) {
		shown := *f
		if f.Value.Type() == "bool" {
			shown.Value = struct{ pflag.Value }{f.Value} // This hides the method IsBoolFlag.
		}
		plain.AddFlag(&shown)
	})
	return plain.FlagUsages()
}

// addFlagUsages runs once, because cobra keeps its template functions in an unguarded global map.
var addFlagUsages = sync.OnceFunc(func() { cobra.AddTemplateFunc("flagUsages", FlagUsages) })

// UsePlainSwitches makes the help of root and its subcommands use FlagUsages.
func UsePlainSwitches(root *cobra.Command) {
	addFlagUsages()
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), "Flags.FlagUsages", "Flags | flagUsages"))
}
