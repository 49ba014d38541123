package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/join"
)

// defaultMasterPort is the port on which a master listens by default.
const defaultMasterPort = "7400"

// target is a cluster to connect to. Its source tells messages where the address came from.
type target struct {
	masters     []string // host:port
	source      string
	emptySource string // an option or variable that was ignored because it is empty; "" if none
	logLevel    string
	runDir      string      // as in environ
	loginDir    string      // "" means the user's login directory
	umask       fs.FileMode // applied to new inodes, unless a default ACL decides their mode
}

// dialError adds the cluster's address, and the source of that address, to a dial error.
func (t target) dialError(err error) error {
	what := "cannot reach"
	if errors.Is(err, fs.ErrPermission) {
		what = "no access to"
	}
	return fmt.Errorf("%s the cluster at %s (from %s): %w", what, strings.Join(t.masters, ","), t.source, err)
}

var errNoCluster = errors.New("no cluster is known: start one with 'dfs mini', get access to one with 'dfs login', or name its masters with --masters host:port or DFS_MASTERS")

// findCluster selects the cluster of a command line. In order of precedence it uses an address in
// an operand, -fs, --masters, DFS_MASTERS, the first entry of currentFile, and the only mounted
// cluster.
func findCluster(env *environ, opts options, operands []string) (t target, err error) {
	t.runDir = env.runDir
	source := "--log-level"
	level, given := opts["log-level"]
	if !given {
		source = "DFS_LOG_LEVEL"
		level, given = env.lookup(source)
	}
	if given {
		if _, err := logLevel(level); err != nil {
			return t, usageIfFlag(source, fmt.Errorf("%s is %q: want %s", source, level, logLevels))
		}
		t.logLevel = strings.ToLower(strings.TrimSpace(level))
	}
	named := ""
	for _, o := range operands {
		authority, _, ok := splitURI(o)
		if !ok || authority == "" {
			continue
		}
		if named != "" && named != authority {
			return t, failuref(o, "names another cluster than %s%s; one command works on one cluster", scheme, named)
		}
		named = authority
	}
	list, source := named, "the path's address"
	// An empty option or variable counts as not given. A user who sets it from a shell variable may
	// intend that.
	ask := func(from string, value string, given bool) {
		switch {
		case list != "" || !given:
		case value == "":
			t.emptySource = from
		default:
			list, source = value, from
		}
	}
	fs, given := opts["fs"]
	if authority, _, ok := splitURI(fs); ok {
		fs, given = authority, authority != ""
	}
	ask("-fs", fs, given)
	masters, given := opts["masters"]
	ask("--masters", masters, given)
	masters, given = env.lookup("DFS_MASTERS")
	ask("DFS_MASTERS", masters, given)
	if list == "" {
		recorded, err := env.recordedClusters()
		if err != nil {
			return t, fmt.Errorf("reading which cluster is current: %w", err)
		}
		source = env.currentFile()
		if len(recorded) > 0 {
			list = recorded[0]
		} else if mounted := join.Mounted(env.runDir); len(mounted) == 1 {
			list, source = strings.Join(mounted[0], ","), env.runDir
		}
		if list == "" {
			return t, errNoCluster
		}
	}
	if t.masters, err = parseMasters(list); err != nil {
		return t, usageIfFlag(source, fmt.Errorf("%s: %w", source, err))
	}
	t.source = source
	return t, nil
}

// isMasterRunning is the hint after a refused connection to a multi-machine cluster.
const isMasterRunning = ": is 'dfs master' running there?"

// unreachable shortens the error for a refused connection, which is the most common reason that a
// cluster is unreachable. It returns other errors unchanged.
func (env *environ) unreachable(where target, err error) error {
	if !dfserr.IsRefused(err) {
		return err
	}
	hint := ""
	if where.source == env.currentFile() {
		hint = "; 'dfs mini' or 'dfs local up' starts one"
		if env.loggedIn(strings.Join(where.masters, ",")) {
			hint = isMasterRunning
		}
	}
	return fmt.Errorf("no cluster runs at %s (from %s): connection refused%s", strings.Join(where.masters, ","), where.source, hint)
}

// parseMasters parses host:port,host:port. Ports default to defaultMasterPort. Spaces and
// semicolons also separate addresses, and an address may begin with dfs://.
func parseMasters(list string) ([]string, error) {
	var masters []string
	for _, m := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) }) {
		m = strings.TrimRight(strings.TrimPrefix(m, scheme), "/")
		host, port, err := net.SplitHostPort(m)
		if err != nil {
			host, port = strings.Trim(m, "[]"), defaultMasterPort
		}
		if n, err := strconv.ParseUint(port, 10, 16); host == "" || err != nil || n == 0 || strings.Contains(host, "/") {
			return nil, fmt.Errorf("%q is not a list of host:port", list)
		}
		masters = append(masters, net.JoinHostPort(host, port))
	}
	if len(masters) == 0 {
		return nil, errors.New("it is empty: want host:port of every master")
	}
	return masters, nil
}

// currentFile returns the path of a file with one line of master addresses for each cluster that
// the user has started or logged in to. The first line is the current cluster.
func (env *environ) currentFile() string { return filepath.Join(env.configDir, "current") }

// recordedClusters returns the lines of currentFile.
func (env *environ) recordedClusters() ([]string, error) {
	b, err := os.ReadFile(env.currentFile())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return strings.Fields(string(b)), err
}

// setCurrent records the cluster that commands use when they name none.
func (env *environ) setCurrent(masters []string) error {
	recorded, err := env.recordedClusters()
	if err == nil {
		err = os.MkdirAll(env.configDir, 0o755)
	}
	if err != nil {
		return fmt.Errorf("noting the current cluster: %w", err)
	}
	this := strings.Join(masters, ",")
	recorded = slices.DeleteFunc(recorded, func(other string) bool { return other == this })
	if err := writeFileAtomic(env.currentFile(), []byte(strings.Join(append([]string{this}, recorded...), "\n")+"\n")); err != nil {
		return err
	}
	if err := os.Remove(env.endedFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// recordStarted calls setCurrent for a cluster that has just started here. A failure is only a
// warning, because the cluster is still usable by its address.
func (env *environ) recordStarted(masters []string) {
	if err := env.setCurrent(masters); err != nil {
		fmt.Fprintf(env.err, "dfs: commands have to name this cluster, with --masters %s: %v\n", strings.Join(masters, ","), err)
	}
}

// endedFile returns the path of a file that names the previous current cluster. It exists from that
// cluster's end until the user has seen that another cluster is current.
func (env *environ) endedFile() string { return filepath.Join(env.configDir, "ended") }

// dropCurrent forgets a cluster that is stopping. The most recent earlier cluster that still runs,
// or for which the user has a login, becomes current.
func (env *environ) dropCurrent(ctx context.Context, masters []string) {
	recorded, err := env.recordedClusters()
	this := strings.Join(masters, ",")
	i := slices.Index(recorded, this)
	if err != nil || i < 0 {
		return
	}
	rest := slices.Delete(recorded, i, i+1)
	for i == 0 && len(rest) > 0 && !env.loggedIn(rest[0]) && !listening(ctx, rest[0]) {
		rest = rest[1:]
	}
	if env.loggedIn(this) && join.IsMarkedUnencrypted(env.loginDir(), masters) { // it shared its address with a cluster that has a login
		rest = append(rest, this)
	}
	if i == 0 {
		err = writeFileAtomic(env.endedFile(), []byte(this+"\n"))
	}
	if len(rest) == 0 {
		err = errors.Join(err, os.Remove(env.currentFile()))
	} else {
		err = errors.Join(err, writeFileAtomic(env.currentFile(), []byte(strings.Join(rest, "\n")+"\n")))
	}
	if err != nil {
		env.debugf("forgetting the current cluster: %v", err)
	}
}

// listening reports whether any of the master addresses accepts connections. It works even after
// ctx has ended.
func listening(ctx context.Context, masters string) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	for _, address := range strings.Split(masters, ",") {
		var d net.Dialer
		if conn, err := d.DialContext(ctx, "tcp", address); err == nil {
			return conn.Close() == nil
		}
	}
	return false
}

// makeHome creates the user's home directory in a newly started cluster, so that relative paths
// work.
func (env *environ) makeHome(ctx context.Context, fsys *client.Client) error {
	home := "/user/" + env.user
	if err := fsys.MkdirAll(ctx, home, 0o755); err != nil && !errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("making %s: %w", home, cause(err))
	}
	return nil
}

// writeFileAtomic replaces a local file in one step.
func writeFileAtomic(name string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Chmod(0o644)
	}
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
