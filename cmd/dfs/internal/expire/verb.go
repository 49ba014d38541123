// Package expire implements `dfs expire`, which shows and edits the rules by which the leader
// deletes a directory's old files. The master decides who may do that.
//
// The package has no locks or goroutines. It is implementation of the dfs command, and has no
// stable API.
package expire

import "dfs/cmd/dfs/internal/shell"

const expireHelp = `A file's age counts from its last change or move, or from a later move of a directory above it. Expired files go into the trash if that is on. Open and immutable files, directories and symbolic links stay.
Only the directory's owner and root can change its rule, which then acts as that user, unless the change only removes a clause. Without options, the command shows the directory's rule, or all your rules.

Examples:
  dfs expire --after 30d --plan /data/logs
  dfs expire --after 30d /data/logs
  dfs expire --after 12h --prefix tmp/ /data/logs`

// Verb returns `dfs expire`.
func Verb() *shell.Verb {
	return &shell.Verb{
		Name: "expire", Usage: "[--after <age> | --remove | --resume] [--prefix <text>] [--plan] [-f] [<dir> ...]",
		Short: "Have the cluster delete a directory's old files, or list such rules", Long: expireHelp,
		Flags: []shell.Flag{
			{Name: "after", Value: "age", Help: "delete the files that have not changed for this long, such as 12h or 30d"},
			{Name: "prefix", Value: "text", Help: "with --after or --remove: only for the paths below the directory that begin with this text"},
			{Name: "remove", Help: "remove the rule"},
			{Name: "resume", Help: "end the pause of one or more rules, with your login if theirs has ended or the owner has changed"},
			{Name: "plan", Help: "list the files that would go now, and change nothing"},
			{Name: "f", Long: "force", Help: "change the rule even if files would go at once, or if it would get another user"},
		},
		PrintsJSON: true, Report: true, PrefersAdmin: true, Run: runExpire,
	}
}
