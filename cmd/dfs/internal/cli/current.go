package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/internal/join"
	"dfs/internal/platform"
	"dfs/internal/wording"
)

// DefaultMasterPort is the port on which a master listens by default.
const DefaultMasterPort = "7400"

// Target is a cluster to connect to. Its source tells messages where the address came from.
type Target struct {
	Masters     []string // host:port
	Source      string
	emptySource string // an option or variable that was ignored because it is empty; "" if none
	logLevel    string
	started     bool        // see hasStarted
	RunDir      string      // as in Env
	LoginDir    string      // "" means the user's login directory
	Umask       fs.FileMode // applied to new inodes, unless a default ACL decides their mode
	SameCluster bool        // as in client.Config
	NoHedging   bool        // all servers are behind one link, so a second request cannot be faster
	Limit       *Limiter    // nil: the traffic has no limit
}

// DialError adds the cluster's address, and the source of that address, to a dial error.
func (t Target) DialError(err error) error {
	what := "cannot reach"
	switch {
	case errors.Is(err, fs.ErrPermission):
		what = "no access to"
	case errors.Is(err, client.ErrUnsupported):
		what = "cannot use"
	}
	return fmt.Errorf("%s the cluster at %s (from %s): %w%s", what, strings.Join(t.Masters, ","), t.Source, err, t.bracketsHint())
}

// portInAddress matches an IPv6 address that got the default port, and whose last group may be a
// port.
var portInAddress = regexp.MustCompile(`^\[(.*::.+):(\d{4})\]:` + DefaultMasterPort + `$`)

func (t Target) bracketsHint() string {
	for _, address := range t.Masters {
		if m := portInAddress.FindStringSubmatch(address); m != nil {
			return fmt.Sprintf("; if %s is the port, write [%s]:%[1]s", m[2], m[1])
		}
	}
	return ""
}

// ErrNoCluster means that neither the command line nor the environment names a cluster.
var ErrNoCluster = errors.New("no cluster is configured: start one with 'dfs mini', log in to one with 'dfs login', or specify its masters with --masters host:port or DFS_MASTERS")

// FindCluster is Properties.FindCluster for a command without Hadoop properties.
func FindCluster(env *Env, opts Options, operands []string) (Target, error) {
	return Properties{}.FindCluster(env, opts, operands)
}

// FindCluster selects the cluster of a command line. In order of precedence it uses an address in
// an operand, -fs, --masters, fs.defaultFS, DFS_MASTERS, the first entry of CurrentFile, and the
// only mounted cluster.
func (p Properties) FindCluster(env *Env, opts Options, operands []string) (t Target, err error) {
	t.RunDir = env.RunDir
	source := "--log-level"
	level, given := opts["log-level"]
	if !given {
		source = "DFS_LOG_LEVEL"
		level, given = env.Lookup(source)
	}
	if given {
		if _, err := LogLevel(level); err != nil {
			return t, UsageIfFlag(source, fmt.Errorf("%s is %q: expected %s", source, level, LogLevels))
		}
		t.logLevel = strings.ToLower(strings.TrimSpace(level))
	}
	named, byService := "", ""
	for _, o := range operands {
		authority, _, ok := SplitURI(o)
		switch {
		case !ok || authority == "":
		case p.isNameService(o):
			byService = o
		case named != "" && named != authority:
			return t, notInCluster(o, named)
		default:
			named = authority
		}
	}
	if byService != "" && named != "" {
		return t, notInCluster(byService, named)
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
	if authority, _, ok := SplitURI(fs); ok {
		fs, given = authority, authority != "" && !p.isNameService(fs)
	}
	ask("-fs", fs, given)
	masters, given := opts["masters"]
	ask("--masters", masters, given)
	if uri, set := p.Get(DefaultFSKey); set && list == "" && !p.isNameService(uri) {
		authority, _, ok := SplitURI(uri)
		if !ok {
			return t, p.invalid(DefaultFSKey, "dfs://host:port or hdfs://host:port")
		}
		ask(DefaultFSKey, authority, authority != "")
	}
	masters, given = env.Lookup("DFS_MASTERS")
	ask("DFS_MASTERS", masters, given)
	if list == "" {
		recorded, err := env.RecordedClusters()
		if err != nil {
			return t, fmt.Errorf("cannot determine the current cluster: %w", err)
		}
		source = env.CurrentFile()
		if len(recorded) > 0 {
			list = recorded[0]
		} else if mounted := join.OnlyMounted(env.RunDir); mounted != nil {
			list, source = strings.Join(mounted, ","), env.RunDir
		}
		if list == "" {
			return t, ErrNoCluster
		}
	}
	if t.Masters, err = ParseMasters(list); err != nil {
		return t, UsageIfFlag(source, fmt.Errorf("%s: %w", source, err))
	}
	t.Source, t.started = source, env.hasStarted(t.Masters, source)
	return t, nil
}

// TargetAt returns the target for addresses that FindCluster has found earlier.
func (env *Env) TargetAt(masters []string, source string) Target {
	return Target{Masters: masters, Source: source, RunDir: env.RunDir, started: env.hasStarted(masters, source)}
}

// hasStarted reports whether addresses stand for a cluster that the user has started without TLS.
func (env *Env) hasStarted(masters []string, source string) bool {
	return source == env.CurrentFile() && !env.loggedIn(strings.Join(masters, ","))
}

func notInCluster(operand, authority string) error {
	return Failuref(operand, "is not in the cluster %s%s; all paths of a command must be in the same cluster", Scheme, authority)
}

// isMasterRunning is the hint after a refused connection to a multi-machine cluster.
const isMasterRunning = ": is 'dfs master' running there?"

// Unreachable shortens the error for a refused connection, which is the most common reason that a
// cluster is unreachable. It returns other errors unchanged.
func (env *Env) Unreachable(where Target, err error) error {
	if !dfserr.IsRefused(err) {
		return err
	}
	hint := where.bracketsHint()
	if where.Source == env.CurrentFile() {
		hint = "; start one with 'dfs mini' or 'dfs local up'"
		if env.loggedIn(strings.Join(where.Masters, ",")) {
			hint = isMasterRunning
		}
	}
	return fmt.Errorf("no cluster is running at %s (from %s): connection refused%s", strings.Join(where.Masters, ","), where.Source, hint)
}

// ParseMasters parses host:port,host:port. Ports default to DefaultMasterPort. Spaces and
// semicolons also separate addresses, and an address may begin with dfs://.
func ParseMasters(list string) ([]string, error) {
	var masters []string
	for _, m := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) }) {
		m = strings.TrimRight(strings.TrimPrefix(m, Scheme), "/")
		host, port, err := net.SplitHostPort(m)
		if err != nil {
			host, port = m, DefaultMasterPort
		}
		host, ok := hosts.Parse(host)
		if n, err := strconv.ParseUint(port, 10, 16); !ok || err != nil || n == 0 {
			return nil, fmt.Errorf("%q is not a list of host:port", list)
		}
		masters = append(masters, net.JoinHostPort(host, port))
	}
	if len(masters) == 0 {
		return nil, errors.New("the list is empty: expected host:port of every master")
	}
	return masters, nil
}

// CurrentFile returns the path of a file with one line of master addresses for each cluster that
// the user has started or logged in to. The first line is the current cluster.
func (env *Env) CurrentFile() string { return filepath.Join(env.ConfigDir, "current") }

// RecordedClusters returns the lines of CurrentFile.
func (env *Env) RecordedClusters() ([]string, error) {
	b, err := os.ReadFile(env.CurrentFile())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return strings.Fields(string(b)), err
}

// SetCurrent records the cluster that commands use when they name none.
func (env *Env) SetCurrent(masters []string) error {
	recorded, err := env.RecordedClusters()
	if err == nil {
		err = os.MkdirAll(env.ConfigDir, 0o755)
	}
	if err != nil {
		return fmt.Errorf("cannot save the current cluster: %w", err)
	}
	this := strings.Join(masters, ",")
	recorded = slices.DeleteFunc(recorded, func(other string) bool { return other == this })
	if err := platform.ReplaceFile(env.CurrentFile(), []byte(strings.Join(append([]string{this}, recorded...), "\n")+"\n"), 0o644); err != nil {
		return err
	}
	if err := os.Remove(env.endedFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// RecordStarted calls SetCurrent for a cluster that has just started here. A failure is only a
// warning, because the cluster is still usable by its address.
func (env *Env) RecordStarted(masters []string) {
	if err := env.SetCurrent(masters); err != nil {
		fmt.Fprintf(env.Err, "dfs: cannot make this the current cluster, so pass --masters %s to each command: %v\n", wording.Quote(strings.Join(masters, ",")), err)
	}
}

// endedFile returns the path of a file that names the previous current cluster. It exists from that
// cluster's end until the user has seen that another cluster is current.
func (env *Env) endedFile() string { return filepath.Join(env.ConfigDir, "ended") }

// DropCurrent forgets a cluster that is stopping. The most recent earlier cluster that still runs,
// or for which the user has a login, becomes current.
func (env *Env) DropCurrent(ctx context.Context, masters []string) {
	recorded, err := env.RecordedClusters()
	this := strings.Join(masters, ",")
	i := slices.Index(recorded, this)
	if err != nil || i < 0 {
		return
	}
	rest := slices.Delete(recorded, i, i+1)
	for i == 0 && len(rest) > 0 && !env.loggedIn(rest[0]) && !listening(ctx, rest[0]) {
		rest = rest[1:]
	}
	if env.loggedIn(this) && join.IsMarkedUnencrypted(env.LoginDir(), masters) { // it shared its address with a cluster that has a login
		rest = append(rest, this)
	}
	if i == 0 {
		err = platform.ReplaceFile(env.endedFile(), []byte(this+"\n"), 0o644)
	}
	if len(rest) == 0 {
		err = errors.Join(err, os.Remove(env.CurrentFile()))
	} else {
		err = errors.Join(err, platform.ReplaceFile(env.CurrentFile(), []byte(strings.Join(rest, "\n")+"\n"), 0o644))
	}
	if err != nil {
		env.Debugf("cannot update the list of clusters: %v", err)
	}
}

// listening reports whether any of the master addresses accepts connections. It works even after
// ctx has ended.
func listening(ctx context.Context, masters string) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	for address := range strings.SplitSeq(masters, ",") {
		var d net.Dialer
		if conn, err := hosts.Try(ctx, d.DialContext, "tcp", address); err == nil {
			return conn.Close() == nil
		}
	}
	return false
}

// MakeHome creates the user's home directory in a newly started cluster, so that relative paths
// work.
func (env *Env) MakeHome(ctx context.Context, fsys *client.Client) error {
	home := "/user/" + env.User
	if err := fsys.MkdirAll(ctx, home, 0o755); err != nil && !errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("cannot create the home directory %s: %w", home, Cause(err))
	}
	return nil
}
