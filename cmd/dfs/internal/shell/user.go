package shell

import (
	"fmt"
	"io/fs"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
)

// userVariable names the user for whom Hadoop's commands act. It grants nothing here: the master
// accepts only the users for whom the login may act anyway.
const userVariable = "HADOOP_USER_NAME"

// configure applies the generic options and userVariable to a copy of the shell's Env.
func (sh *Shell) configure() (err error) {
	env := *sh.Env
	sh.Env = &env
	if sh.Properties, err = cli.ReadProperties(sh.Opts); err != nil {
		return err
	}
	if sh.umask, err = sh.Properties.Umask(env.Umask); err != nil {
		return err
	}
	name := strings.TrimSpace(env.Getenv(userVariable))
	if name == "" {
		return nil
	}
	uid, ok := env.Names.UID(name)
	if !ok {
		return fmt.Errorf("%s is %q: no such user on this machine; use the numeric id instead, or unset the variable", userVariable, name)
	}
	env.User, sh.namedUser, sh.processUser = env.Names.User(uid), true, env.IDs
	if uid == env.IDs.UID {
		return nil
	}
	env.IDs = cli.Identity{UID: uid, GID: auth.Nobody}
	groups, err := env.Names.Groups(uid)
	if groups != nil {
		env.IDs.GID, env.IDs.Groups = groups[0], groups[1:]
	}
	return err
}

// checkUser returns an error if the cluster would replace the user in userVariable by another one.
func (sh *Shell) checkUser() error {
	if !sh.namedUser || sh.FS.IDs.UID == sh.Env.IDs.UID {
		return nil
	}
	who := "the login " + sh.FS.Member()
	if sh.FS.Member() == "" {
		who = "you"
	}
	return &cli.Refusal{Err: fs.ErrPermission, Text: fmt.Sprintf(
		"Permission denied: %s is %s, but %s may not act for that user; unset the variable to act as %s",
		userVariable, sh.Env.User, who, sh.Env.Names.User(sh.FS.CountsAs(callerOf(sh.processUser)).UID))}
}

// ActsAsOtherUser reports whether userVariable names a user other than root.
func (sh *Shell) ActsAsOtherUser() bool { return sh.namedUser && sh.Env.IDs.UID != 0 }

// RequireSuperuser returns an error if userVariable names a user other than root. The master
// authorizes administration by the login's role alone, so it would ignore the variable.
func (sh *Shell) RequireSuperuser() error {
	if !sh.ActsAsOtherUser() {
		return nil
	}
	sh.Notify("%s: Access denied for user %s. Superuser privilege is required; unset %s to use the role of your login", sh.As, sh.Env.User, userVariable)
	return &cli.ExitError{Code: cli.ExitVerbUsage}
}
