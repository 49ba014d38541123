package admin

import "dfs/cmd/dfs/internal/cli"

// hadoopDate is the layout of Java's Date.toString.
const hadoopDate = "Mon Jan 02 15:04:05 MST 2006"

// noOperands returns a usage error if args is not empty.
func noOperands(args []string) error {
	if len(args) > 0 {
		return cli.Usagef("Too many arguments: expected 0 but got %d", len(args))
	}
	return nil
}
