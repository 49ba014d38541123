package main

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/accounts"
)

// environ is a command's view of its process. Tests construct their own.
type environ struct {
	in            io.Reader
	out           io.Writer
	err           io.Writer
	errIsTerminal bool // progress bars may be shown
	outIsTerminal bool
	columns       int                                       // width of help text; 0 disables wrapping
	lookup        func(name string) (value string, ok bool) // os.LookupEnv
	user          string                                    // for relative paths
	ids           identity
	umask         fs.FileMode
	now           func() time.Time
	zone          *time.Location
	names         *accounts.Names
	dial          func(ctx context.Context, where target) (*client.Client, error)
	// wrapAdmin, if not nil, replaces the administrative calls of a shell's client, in tests.
	wrapAdmin func(*client.Client) clusterAdmin
	// version is the version of this program.
	version string
	// configDir holds the user's logins and the record of the current cluster.
	configDir string
	// runDir is where mounts issue certificates to this machine's users.
	runDir string
	// daemonDir holds the configuration of this machine's daemons.
	daemonDir string
}

// getenv returns an environment variable, "" for one that is not set.
func (env *environ) getenv(name string) string {
	value, _ := env.lookup(name)
	return value
}

// identity is the user for whom the shell acts.
type identity struct {
	uid, gid uint32
	groups   []uint32
}

// debugf prints only if DFS_DEBUG is set.
func (env *environ) debugf(format string, args ...any) {
	if env.getenv("DFS_DEBUG") != "" {
		fmt.Fprintf(env.err, "dfs: "+format+"\n", args...)
	}
}

// options are the parsed options of one command line: a present option maps to its value.
type options map[string]string

func (o options) on(name string) bool { _, ok := o[name]; return ok }

func firstLine(s string) string {
	s, _, _ = strings.Cut(s, "\n")
	return s
}

// logLevels lists the log levels for help and error messages.
const logLevels = "off, error, warn, info, debug or trace"

// logLevel parses a log level.
func logLevel(text string) (hclog.Level, error) {
	level := hclog.LevelFromString(text)
	if level == hclog.NoLevel {
		return level, fmt.Errorf("log level %q: want %s", text, logLevels)
	}
	return level, nil
}

// readyPoll is how often a command looks whether a server or a port is ready.
const readyPoll = 50 * time.Millisecond
