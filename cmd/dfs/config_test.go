package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/local"
	"dfs/internal/dfserr"
)

// loadMaster loads a configuration from a file's text, variables and flags.
func loadMaster(t *testing.T, file string, env map[string]string, args ...string) (*config.Master, *config.Layered, error) {
	t.Helper()
	s := config.DefaultMaster()
	l := config.NewLayered("master", s)
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	l.AddFlags(flags)
	if file != "" {
		path := filepath.Join(t.TempDir(), "master.toml")
		if err := os.WriteFile(path, []byte(file), 0o644); err != nil {
			t.Fatal(err)
		}
		args = append([]string{"--config", path}, args...)
	}
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	return s, l, l.Load(flags, lookupIn(env))
}

// lookupIn returns an os.LookupEnv for the variables in env.
func lookupIn(env map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) { value, ok := env[name]; return value, ok }
}

func TestConfigPrecedence(t *testing.T) {
	s, l, err := loadMaster(t, "dir = \"/file\"\nmin_replicas = 1\ndead_after = \"10s\"\nrepair_rate = \"5MiB\"\n",
		map[string]string{"DFS_MASTER_DIR": "/env", "DFS_MASTER_DEAD_AFTER": "20s", "DFS_MASTER_CACHE_SIZE": "1g"}, "--dir", "/flag")
	if err != nil {
		t.Fatal(err)
	}
	if s.Dir != "/flag" || s.MinReplicas != 1 || time.Duration(s.DeadAfter) != 20*time.Second || s.RepairRate != 5<<20 ||
		s.CacheSize != 1<<30 || s.Fence != "auto" {
		t.Errorf("loaded %+v", s)
	}
	for key, want := range map[string]string{"dir": "--dir", "dead_after": "DFS_MASTER_DEAD_AFTER", "fence": "default"} {
		if l.Origin[key] != want {
			t.Errorf("%s comes from %s, want %s", key, l.Origin[key], want)
		}
	}
	if !strings.HasSuffix(l.Origin["min_replicas"], "master.toml") {
		t.Errorf("min_replicas comes from %s", l.Origin["min_replicas"])
	}
}

func TestConfigErrors(t *testing.T) {
	for file, want := range map[string]string{
		"dir = \"/x\"\n  colour = 1\n": "master.toml:2:3: unknown key \"colour\" for the master",
		"[chunk]\nsize = 1\n":          "unknown key \"chunk",
		"min_replicas = \"many\"\n":    "master.toml:1:",
		"dead_after = \"soon\"\n":      "\"soon\" is not a duration",
		"repair_rate = \"much\"\n":     "\"much\" is not a size",
		"dir = \"/x\"\ndir = \"/y\"\n": "master.toml:2:",
		"dir =\n":                      "master.toml:1:",
		"min_replicas = 0\n":           "expected 1 to 16",
		"min_replicas = 17\n":          "expected 1 to 16",
		"dead_after = \"-1m\"\n":       "dead_after is -1m0s (from ",
		"cache_size = 0\n":             "expected 1MiB to 1TiB",
	} {
		if _, _, err := loadMaster(t, file, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", file, err, want)
		}
	}
	if _, _, err := loadMaster(t, "", map[string]string{"DFS_MASTER_MIN_REPLICAS": "x"}); err == nil ||
		!strings.HasPrefix(err.Error(), "DFS_MASTER_MIN_REPLICAS: ") {
		t.Errorf("a bad variable gives %v", err)
	}
	if _, _, err := loadMaster(t, "", nil, "--dead-after", "x"); err == nil || !strings.HasPrefix(err.Error(), "--dead-after: ") {
		t.Errorf("a bad flag gives %v", err)
	}
	if _, _, err := loadMaster(t, "", nil, "--config", "/nope/x.toml"); err == nil || !strings.Contains(err.Error(), "/nope/x.toml") {
		t.Errorf("a missing file gives %v", err)
	}
}

// TestConfigRanges checks that every numeric key has a range that contains its default.
func TestConfigRanges(t *testing.T) {
	for _, l := range []*config.Layered{config.NewLayered("master", config.DefaultMaster()), config.NewLayered("chunkserver", config.DefaultChunkserver())} {
		for _, f := range reflect.VisibleFields(reflect.TypeOf(l.Config).Elem()) {
			if _, ok := f.Tag.Lookup("range"); f.Type.ConvertibleTo(reflect.TypeFor[float64]()) && !ok && f.Tag.Get("toml") != "-" {
				t.Errorf("%s of %s has no range", f.Name, l.Section)
			}
		}
		if err := l.Check(); err != nil {
			t.Error(err)
		}
	}
	r := newRig(t)
	for line, want := range map[string]int{
		"master --dead-after=-1m": 2, "chunkserver --scrub-rate 0": 2, "config show master --repair-copies 0": 2,
		"mini --log-level loud": 2, "ls --log-level foo /": 255,
	} {
		if code, _, errOut := r.run(strings.Fields(line)...); code != want || !strings.Contains(errOut, ": expected ") {
			t.Errorf("dfs %s: exit %d %s", line, code, errOut)
		}
	}
}

// TestConfigAsWritten checks that the file's encoding and the spelling of keys and values do not
// affect the settings.
func TestConfigAsWritten(t *testing.T) {
	const clean = "dir = \"/größe\"\nlisten = \"127.0.0.1:1\"\nmin_replicas = 1\ndead_after = \"90s\"\ncache_size = \"64MiB\"\nlog_level = \"warn\"\n"
	utf16Of := func(text string, order binary.AppendByteOrder) string {
		var b []byte
		for _, u := range utf16.Encode([]rune(text)) {
			b = order.AppendUint16(b, u)
		}
		return string(b)
	}
	want, _, err := loadMaster(t, clean, nil)
	if err != nil || want.Dir != "/größe" || want.DeadAfter != 90*time.Second || want.LogLevel != "warn" {
		t.Fatalf("%+v, %v", want, err)
	}
	for name, file := range map[string]string{
		"byte order mark":         "\ufeff" + clean,
		"line ends of Windows":    strings.ReplaceAll(clean, "\n", "\r\n"),
		"UTF-16 of Windows":       utf16Of("\ufeff"+strings.ReplaceAll(clean, "\n", "\r\n"), binary.LittleEndian),
		"UTF-16, big-endian":      utf16Of("\ufeff"+clean, binary.BigEndian),
		"UTF-16 without its mark": utf16Of(clean, binary.LittleEndian),
		"the same, big-endian":    utf16Of(clean, binary.BigEndian),
		"keys as flags":           strings.ReplaceAll(clean, "_", "-"),
		"capitals":                strings.ReplaceAll(strings.ReplaceAll(clean, "min_replicas", "Min_Replicas"), "warn", "WARN"),
		"blanks around":           strings.NewReplacer("90s", " 90 s ", "64MiB", " 64 mb", "127.0.0.1:1", " 127.0.0.1:1 ", "warn", "warn ").Replace(clean),
		"a number in quotes":      strings.ReplaceAll(clean, "= 1\n", "= \"1\"\n"),
	} {
		got, l, err := loadMaster(t, file, nil)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(config.Master{}, config.Master{}.Values)); diff != "" {
			t.Errorf("%s (-clean +this):\n%s", name, diff)
		}
		if !strings.HasSuffix(l.Origin["min_replicas"], "master.toml") {
			t.Errorf("%s: min_replicas comes from %s", name, l.Origin["min_replicas"])
		}
	}
}

// TestConfigRefusals checks that errors name the key, the value's origin and the allowed values.
func TestConfigRefusals(t *testing.T) {
	for file, want := range map[string]string{
		"log_level = \"loud\"\n":                     `log_level is "loud" (from FILE): expected off, error, warn, info, debug or trace`,
		"log_level = \"\"\n":                         `log_level is "" (from FILE): expected off, error, warn, info, debug or trace`,
		"log_format = \"xml\"\n":                     `log_format is "xml" (from FILE): expected text, json or auto`,
		"fence = \"none\"\n":                         `fence is "none" (from FILE): expected auto, process or lease`,
		"dir = \"\"\n":                               `dir is "" (from FILE): expected directory that stores the metadata`,
		"garbage_grace = 60\n":                       `FILE:1:1: garbage_grace: "60" is not a duration such as 500ms, 30s, 1m30s, 12h or 7d`,
		"repair_rate = 1.5\n":                        `FILE:1:1: repair_rate: "1.5" is not a size such as 64MiB`,
		"listen = true\n":                            `FILE:1:1: listen: expected host:port to listen on; it must be a loopback address unless tls_dir is set`,
		"min_replicas = 1\n\n[master]\ndir = 1":      `FILE:3:2: unknown key "master" for the master; write the keys at the top level, without a [table] header`,
		"# x\nded_after = \"1m\"\n":                  `FILE:2:1: unknown key "ded_after" for the master; did you mean dead_after?`,
		"dir = [\"/a\"]\n":                           `FILE:1:1: dir: expected directory that stores the metadata`,
		"dead-after = \"1m\"\ndead_after = \"2m\"\n": `FILE:2:1: dead_after is set twice`,
		"dir\u00a0= \"/a\"\n":                        `FILE:1:4: the character U+00A0 looks like a space but is not valid in TOML; replace it with an ordinary space`,
		"dir = \"~/dfs\"\n":                          `dir is "~/dfs" (from FILE): expected an absolute path, because dfs does not expand ~`,
		"# x\ndir = \"gr\xf6\xdfe\"\n":               `FILE: line 2:10: the byte 0xf6 is not valid UTF-8; save the file as UTF-8`,
		"\xff\xfed\x00i":                             `FILE: the text is UTF-16 and ends in the middle of a character`,
	} {
		_, _, err := loadMaster(t, file, nil)
		if err == nil {
			t.Errorf("%q is accepted", file)
			continue
		}
		if got := regexp.MustCompile(`/\S*master\.toml`).ReplaceAllString(err.Error(), "FILE"); got != want {
			t.Errorf("%q:\n%s\nwant\n%s", file, got, want)
		}
	}
	r := newRig(t)
	for _, c := range []struct {
		variable, value, line, want string
		code                        int
	}{
		{"DFS_MASTERS", " , ", "ls /", "ls: DFS_MASTERS: the list is empty: expected host:port of every master\n", 1},
		{"DFS_MASTERS", "a:b", "ls /", "ls: DFS_MASTERS: \"a:b\" is not a list of host:port\n", 1},
		{"DFS_LOG_LEVEL", "", "ls /", "ls: DFS_LOG_LEVEL is \"\": expected off, error, warn, info, debug or trace\n", 1},
		{"DFS_MASTER_LOG_LEVEL", "", "master", "dfs: log_level is \"\" (from DFS_MASTER_LOG_LEVEL): expected off, error, warn, info, debug or trace\n", 1},
		{"DFS_MASTER_CONFIG", "", "master", "dfs: DFS_MASTER_CONFIG is empty: expected a TOML file\n", 1},
		{"DFS_CHUNKSERVER_DIRS", "", "chunkserver", "dfs: dirs is [] (from DFS_CHUNKSERVER_DIRS): expected data directories, one per disk\n", 1},
		{"DFS_CHUNKSERVER_MASTERS", "a:b", "chunkserver", "dfs: masters is [\"a:b\"] (from DFS_CHUNKSERVER_MASTERS): expected host:port of every master\n", 1},
		{
			"", "", "master --pprof 7400",
			"dfs: pprof is \"7400\" (from --pprof): expected host:port on which to serve Go profiles (/debug/pprof/), or empty to disable them; loopback only\n",
			2,
		},
		{"", "", "master --config=", "dfs: --config is empty: expected a TOML file\n", 2},
	} {
		r.env.Lookup = lookupIn(map[string]string{c.variable: c.value})
		if code, _, errOut := r.run(strings.Fields(c.line)...); code != c.code || errOut != c.want {
			t.Errorf("%s=%q dfs %s: exit %d\n%s", c.variable, c.value, c.line, code, errOut)
		}
	}
}

// TestConfigShowSizes checks that sizes print as they were given, in a form that parses again.
func TestConfigShowSizes(t *testing.T) {
	r := newRig(t)
	for given, want := range map[string]string{
		"1500MiB": "1500MiB", "1.5g": "1.5GiB", "1500000": "1500000", "10g": "10GiB", "1024 kb": "1024KiB", "0": "0",
	} {
		text := strconv.Quote(want)
		if strings.Trim(want, "0123456789") == "" {
			text = want // a number, as in the first release
		}
		if out := r.ok("config", "show", "master", "--repair-rate", given); !strings.Contains(out, "\nrepair_rate = "+text+"\n") {
			t.Errorf("%s is shown so:\n%s", given, out)
		}
		if out := r.ok("config", "show", "master", "--json", "--repair-rate", given); !strings.Contains(out, fmt.Sprintf("%q", want)) {
			t.Errorf("%s is shown so:\n%s", given, out)
		}
	}
}

func TestConfigShow(t *testing.T) {
	r := newRig(t)
	r.env.Lookup = lookupIn(map[string]string{"DFS_CHUNKSERVER_MASTERS": "a:1,b:2"})
	out := r.ok("config", "show", "chunkserver", "--origin", "--reserve", "10g")
	for _, want := range []string{`masters = ["a:1", "b:2"]`, "# DFS_CHUNKSERVER_MASTERS", `reserve = "10GiB"`, "# --reserve", "# default"} {
		if !strings.Contains(out, want) {
			t.Errorf("config show lacks %s:\n%s", want, out)
		}
	}
}

func TestFindCluster(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		opts     cli.Options
		env      string
		operands []string
		want     string
	}{
		{cli.Options{}, "-", nil, "127.0.0.1:7400"},
		{cli.Options{}, "e1,e2:1", nil, "e1:7400 e2:1"},
		{cli.Options{"masters": "f:1"}, "e", nil, "f:1"},
		{cli.Options{"masters": "f:1", "fs": "dfs://g:2/"}, "e", nil, "g:2"},
		{cli.Options{"masters": "f:1"}, "e", []string{"/x", "dfs://h:3/y"}, "h:3"},
		{cli.Options{}, "e", []string{"dfs:///y"}, "e:7400"},
	} {
		variables := map[string]string{"DFS_MASTERS": c.env}
		if c.env == "-" {
			variables = nil
		}
		r.env.Lookup = lookupIn(variables)
		if got, err := cli.FindCluster(r.env, c.opts, c.operands); err != nil || strings.Join(got.Masters, " ") != c.want {
			t.Errorf("%v %q %v: %v, %v; want %s", c.opts, c.env, c.operands, got.Masters, err, c.want)
		}
	}
	r.env.Lookup = lookupIn(nil)
	r.env.DropCurrent(t.Context(), []string{"other:1"})
	if _, err := cli.FindCluster(r.env, cli.Options{}, nil); err != nil {
		t.Errorf("another cluster's end made ours forgotten: %v", err)
	}
	// The most recent earlier cluster that still runs becomes current again.
	running, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer running.Close()
	for _, masters := range []string{running.Addr().String(), "127.0.0.1:1", "127.0.0.1:2"} {
		if err := r.env.SetCurrent([]string{masters}); err != nil {
			t.Fatal(err)
		}
	}
	r.env.DropCurrent(t.Context(), []string{"127.0.0.1:7400"}) // another process may listen there
	r.env.DropCurrent(t.Context(), []string{"127.0.0.1:2"})
	if got, err := cli.FindCluster(r.env, cli.Options{}, nil); err != nil || got.Masters[0] != running.Addr().String() {
		t.Errorf("after the end of the current cluster: %v, %v", got.Masters, err)
	}
	r.env.DropCurrent(t.Context(), []string{running.Addr().String()})
	if _, err := cli.FindCluster(r.env, cli.Options{}, nil); err == nil || !strings.Contains(err.Error(), "dfs mini") {
		t.Errorf("without any cluster: %v", err)
	}
}

func TestProcessIdentity(t *testing.T) {
	cmd := exec.Command("sleep", "60")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	id, err := local.Identify(cmd.Process.Pid)
	if err != nil || !id.Alive() {
		t.Fatalf("identify: %+v, %v", id, err)
	}
	other := id
	other.Start++ // simulate a recorded process whose pid was reused
	if other.Alive() {
		t.Error("a recycled pid counts as alive")
	}
	if err := other.Signal(syscall.SIGKILL); err != local.ErrNoProcess { //nolint:errorlint // the very value
		t.Errorf("signalling a recycled pid: %v", err)
	}
	if err := other.Kill(t.Context()); err != nil {
		t.Errorf("killing a recycled pid: %v", err)
	}
	rebooted := id
	rebooted.Boot = "before"
	if rebooted.Alive() {
		t.Error("a process of an earlier boot counts as alive")
	}
	if !id.Alive() {
		t.Fatal("the process was hit")
	}
	// A zombie is dead: it is not reaped before the end of this test.
	if err := id.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if id.Alive() {
		t.Error("a killed process counts as alive")
	}
	if err := id.Signal(syscall.SIGTERM); err != local.ErrNoProcess { //nolint:errorlint // the very value
		t.Errorf("signalling a dead process: %v", err)
	}
	cmd.Wait() //nolint:errcheck // it was killed
}

func TestPorts(t *testing.T) {
	ctx := t.Context()
	first, err := daemon.NextFreePort(ctx, "127.0.0.1:38400", nil)
	if err != nil {
		t.Fatal(err)
	}
	second, err := daemon.NextFreePort(ctx, first, map[string]bool{first: true})
	if err != nil || second == first {
		t.Errorf("next free port after %s: %s, %v", first, second, err)
	}
	r := newRig(t)
	for _, line := range []string{"master --dir DIR/m --listen 0.0.0.0:7400", "chunkserver --dirs DIR/c --listen 192.0.2.1:7410"} {
		code, _, errOut := r.run(strings.Fields(strings.ReplaceAll(line, "DIR", r.dir))...)
		if code != 2 || !strings.Contains(errOut, "tls_dir") {
			t.Errorf("dfs %s: exit %d %s", line, code, errOut)
		}
	}
}

func TestLockPorts(t *testing.T) {
	say := func(string, ...any) {}
	release, err := daemon.LockPorts(t.Context(), say)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	got := make(chan error, 1)
	go func() {
		_, err := daemon.LockPorts(ctx, say)
		got <- err
	}()
	cancel()
	if err := <-got; !errors.Is(err, context.Canceled) {
		t.Errorf("a caller who gives up got %v", err)
	}
	release()
	release, err = daemon.LockPorts(t.Context(), say)
	if err != nil {
		t.Fatal(err)
	}
	release()
}

// TestNoClusterThere checks that a refused connection is reported once, with the address's source.
func TestNoClusterThere(t *testing.T) {
	r := newRig(t)
	r.env.Dial = func(_ context.Context, where cli.Target) (*client.Client, error) {
		refused := dfserr.Errorf(dfserr.ErrRefused, "dial %s", where.Masters[0])
		return nil, fmt.Errorf("cannot reach the cluster at %s: %w", where.Masters[0], dfserr.Errorf(refused, "cannot reach %s", where.Masters[0]))
	}
	for line, want := range map[string]string{
		"ls /": "ls: No cluster is running at 127.0.0.1:7400 (from " + r.env.CurrentFile() +
			"): connection refused; start one with 'dfs mini' or 'dfs local up'\n",
		"--masters 127.0.0.1:1 ls /": "ls: No cluster is running at 127.0.0.1:1 (from --masters): connection refused\n",
	} {
		if code, _, errOut := r.run(strings.Fields(line)...); code != 1 || errOut != want {
			t.Errorf("dfs %s: exit %d\n%s", line, code, errOut)
		}
	}
}

// TestConfigShowInstalled checks that config show reads the file that the daemon's unit names.
func TestConfigShowInstalled(t *testing.T) {
	r := newRig(t)
	file := r.local("etc/master.toml", "listen = \"127.0.0.1:7\"\nreserve = 1\n")
	if code, _, errOut := r.run("config", "show"); code != 1 || !strings.Contains(errOut, `unknown key "reserve" for the master`) {
		t.Errorf("a wrong file: exit %d %s", code, errOut)
	}
	r.local("etc/master.toml", "listen = \"127.0.0.1:7\"\n")
	if out := r.ok("config", "show", "--origin"); !regexp.MustCompile(`listen = "127.0.0.1:7" +# `+regexp.QuoteMeta(file)).MatchString(out) ||
		!strings.Contains(out, "# dfs chunkserver\n") {
		t.Errorf("with the master's file:\n%s", out)
	}
	other := r.local("other.toml", "reserve = \"1g\"\n")
	if out := r.ok("config", "show", "--config", other); !strings.Contains(out, "reserve = \"1GiB\"\n") || strings.Contains(out, "# dfs master") {
		t.Errorf("with the file of a chunkserver:\n%s", out)
	}
	if err := os.Symlink("chunkserver.toml", filepath.Join(r.dir, "etc/chunkserver.toml")); err != nil { // a symlink loop, which even root cannot read
		t.Fatal(err)
	}
	if code, out, errOut := r.run("config", "show"); code != 0 || !strings.Contains(out, `masters = ["127.0.0.1:7400"]`) ||
		!strings.Contains(errOut, "chunkserver.toml, which cannot be read") {
		t.Errorf("with a file that cannot be read: exit %d %s", code, errOut)
	}
}
