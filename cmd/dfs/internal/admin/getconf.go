package admin

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
)

func getconfVerb() *shell.Verb {
	return &shell.Verb{
		Name: "getconf", Usage: "-confKey <key> | -namenodes | -nnRpcAddresses", Short: "Print a Hadoop property, or the masters",
		Long: "The command does not contact the cluster. It knows the properties of -D and -conf, and the defaults of those that have an effect in dfs.",
		Flags: []shell.Flag{
			{Name: "confKey", Value: "key", Help: "print the value of a property, such as fs.defaultFS"},
			{Name: "namenodes", Help: "print the masters' hosts on one line"},
			{Name: "nnRpcAddresses", Help: "print the masters' addresses, one per line"},
		},
		NoSession: true, Run: runGetconf,
	}
}

func runGetconf(_ context.Context, sh *shell.Shell, args []string) error {
	switch err := noOperands(args); {
	case err != nil:
		return err
	case sh.Opts.On("confKey"):
		return printProperty(sh, sh.Opts["confKey"])
	case sh.Opts.On("namenodes"):
		var hosts []string
		for _, addr := range sh.At.Masters {
			hosts = append(hosts, cli.HostOf(addr))
		}
		sh.Printf("%s\n", strings.Join(hosts, " "))
	case sh.Opts.On("nnRpcAddresses"):
		for _, addr := range sh.At.Masters {
			sh.Printf("%s\n", addr)
		}
	default:
		return cli.Usagef("specify one of -confKey, -namenodes and -nnRpcAddresses")
	}
	return nil
}

func printProperty(sh *shell.Shell, key string) error {
	value, ok := sh.Properties.Get(key)
	if !ok {
		value, ok = map[string]string{
			cli.DefaultFSKey:     cli.Scheme + strings.Join(sh.At.Masters, ","),
			cli.TrashIntervalKey: "0",
			cli.ReplicationKey:   strconv.Itoa(dfs.DefaultReplication),
			cli.BlockSizeKey:     strconv.Itoa(dfs.DefaultChunkSize),
			cli.ChecksumModeKey:  "COMPOSITE_CRC",
			cli.UmaskKey:         fmt.Sprintf("%03o", uint32(sh.Env.Umask)),
		}[cli.CurrentKey(key)]
	}
	if !ok {
		sh.Notify("Configuration %s is missing.", key)
		return &cli.ExitError{Code: cli.ExitVerbUsage}
	}
	sh.Printf("%s\n", value)
	return nil
}
