package cli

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
	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// Env is a command's view of its process. Tests construct their own.
type Env struct {
	In            io.Reader
	Out           io.Writer
	Err           io.Writer
	ErrIsTerminal bool // progress bars may be shown
	OutIsTerminal bool
	Columns       int                                       // width of help text; 0 disables wrapping
	Lookup        func(name string) (value string, ok bool) // os.LookupEnv
	User          string                                    // for relative paths
	IDs           Identity
	Umask         fs.FileMode
	Now           func() time.Time
	Zone          *time.Location
	Names         *accounts.Names
	Dial          func(ctx context.Context, where Target) (*client.Client, error)
	// WrapAdmin, if not nil, replaces the administrative calls of a shell's client, in tests.
	WrapAdmin func(*client.Client) ClusterAdmin
	// Memory, if not nil, returns the bytes that the process may use, or 0 if that is unknown.
	Memory func() conf.Size
	// Version is the version of this program.
	Version string
	// ConfigDir holds the user's logins and the record of the current cluster.
	ConfigDir string
	// RunDir is where mounts issue certificates to this machine's users.
	RunDir string
	// DaemonDir holds the configuration of this machine's daemons.
	DaemonDir string
}

// Getenv returns an environment variable, "" for one that is not set.
func (env *Env) Getenv(name string) string {
	value, _ := env.Lookup(name)
	return value
}

// Identity is the user for whom the shell acts.
type Identity struct {
	UID, GID uint32
	Groups   []uint32
}

// Debugf prints only if DFS_DEBUG is set.
func (env *Env) Debugf(format string, args ...any) {
	if env.Getenv("DFS_DEBUG") != "" {
		fmt.Fprintf(env.Err, "dfs: "+format+"\n", args...)
	}
}

// Options are the parsed options of one command line: a present option maps to its value.
type Options map[string]string

// On reports whether an option is present.
func (o Options) On(name string) bool { _, ok := o[name]; return ok }

// Add adds a value to an option that may be repeated. No argument can contain the separator.
func (o Options) Add(name, value string) {
	if o.On(name) {
		value = o[name] + "\x00" + value
	}
	o[name] = value
}

// All returns the values of an option that may be repeated, in order.
func (o Options) All(name string) []string {
	if !o.On(name) {
		return nil
	}
	return strings.Split(o[name], "\x00")
}

// FirstLine returns s up to its first newline.
func FirstLine(s string) string {
	s, _, _ = strings.Cut(s, "\n")
	return s
}

// LogLevels lists the log levels for help and error messages.
const LogLevels = "off, error, warn, info, debug or trace"

// LogLevel parses a log level.
func LogLevel(text string) (hclog.Level, error) {
	level := hclog.LevelFromString(text)
	if level == hclog.NoLevel {
		return level, fmt.Errorf("log level %q: expected %s", text, LogLevels)
	}
	return level, nil
}

// ReadyPoll is how often a command looks whether a server or a port is ready.
const ReadyPoll = 50 * time.Millisecond

// FilesAtOnce returns how many files a copy may work on: most, unless their buffers would not fit
// into the memory.
func (env *Env) FilesAtOnce(most int) int {
	const bytesPerFile = 32 * dfs.MiB
	if env.Memory != nil {
		if memory := env.Memory(); memory > 0 {
			return min(most, max(1, int(memory/bytesPerFile)))
		}
	}
	return most
}
