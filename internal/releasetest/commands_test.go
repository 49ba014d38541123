package releasetest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
)

// program runs the dfs command as a script would, with its own directory and environment.
type program struct {
	t   *testing.T
	bin string
	dir string
	env []string
}

// newProgram takes the binary of -dfs, or builds one.
func newProgram(t *testing.T) *program {
	t.Helper()
	p := &program{t: t, dir: suite.SocketDir(t)}
	var err error
	if *dfsProgram == "" {
		// The go command caches a test's result until a file that the test opened changes. These
		// directories are not among its imports.
		for _, dir := range []string{"../../cmd/dfs", "../../cmd/dfs/internal/*", "../../fusefs"} {
			files, err := filepath.Glob(dir + "/*.go")
			if err != nil || len(files) == 0 {
				t.Fatalf("%s has %d sources, %v", dir, len(files), err)
			}
			for _, file := range files {
				mustRead(t, file)
			}
		}
		p.bin = suite.Program(t)
	} else if p.bin, err = filepath.Abs(*dfsProgram); err != nil {
		t.Fatal(err)
	}
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "DFS_") {
			p.env = append(p.env, v)
		}
	}
	p.env = append(p.env, "XDG_CONFIG_HOME="+filepath.Join(p.dir, "config"), "DFS_RUN_DIR="+filepath.Join(p.dir, "run"), "DFS_CONFIG_DIR="+filepath.Join(p.dir, "etc"), "USER=tester")
	return p
}

// run returns what a command line prints, and its exit status.
func (p *program) run(args ...string) (status int, out string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(p.t.Context()), 3*time.Minute) // clusters are stopped when the test is over
	defer cancel()
	cmd := exec.CommandContext(ctx, p.bin, args...)
	cmd.Dir, cmd.Env = p.dir, p.env
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) || ctx.Err() != nil {
		p.t.Fatalf("dfs %q: %v, %v", args, err, ctx.Err())
	}
	if testing.Verbose() && stderr.Len() > 0 {
		p.t.Logf("dfs %q: %s", args, bytes.TrimSpace(stderr.Bytes()))
	}
	return cmd.ProcessState.ExitCode(), stdout.String()
}

// up starts a release's cluster with `dfs local`, as a user does after installing a new binary.
func (p *program) up(archive string) {
	p.t.Helper()
	dir := filepath.Join(p.dir, "cluster")
	for _, err := range []error{os.Mkdir(dir, 0o755), unpack(archive, dir), replaceIn(filepath.Join(dir, clusterJSON), keptDir, dir)} {
		if err != nil {
			p.t.Fatal(err)
		}
	}
	p.t.Cleanup(func() {
		if status, _ := p.run("local", "down", "--dir", dir); status != 0 {
			p.t.Errorf("dfs local down: exit status %d", status)
		}
	})
	if status, _ := p.run("local", "up", "--dir", dir, "--chunkservers", "3"); status != 0 {
		p.t.Fatalf("dfs local up on the directory of a release: exit status %d", status)
	}
}

// TestCommands compares command lines, options, exit statuses, JSON fields and configuration keys
// with those of earlier releases.
func TestCommands(t *testing.T) {
	suite.NoRace(t)
	suite.Long(t)
	suite.Need(t, suite.Root) // the kept answers are those that root gets
	for name, was := range kept(t, ".commands") {
		t.Run(name, func(t *testing.T) {
			onlyCopy(t, name)
			p := newProgram(t)
			p.up("testdata/" + name + ".tar.gz")
			now := facts{}
			for fact := range was {
				if command, ok := strings.CutPrefix(fact, "command "); ok {
					p.help(now, command)
				}
			}
			p.statuses(now)
			p.fields(now)
			p.keys(now)
			p.oldKeys(was)
			mustKeep(t, name, was, now)
		})
	}
}

// offered records the program's whole interface, using the cluster in an archive.
func (p *program) offered(archive string) facts {
	p.up(archive)
	now := facts{}
	for _, command := range append(p.commands(""), "lsr", "rmr", "dus") { // those are hidden
		p.help(now, command)
	}
	p.statuses(now)
	p.fields(now)
	p.keys(now)
	return now
}

// commands returns the subcommands that help lists for parent.
func (p *program) commands(parent string) []string {
	_, page := p.run(append(strings.Fields(parent), "--help")...)
	if !strings.Contains(page, "[command]") {
		return nil
	}
	line := regexp.MustCompile(`^  (\w+) +\S`)
	var all []string
	title := ""
	for text := range strings.Lines(page) {
		if text[0] != ' ' {
			title = strings.TrimSpace(text)
		}
		m := line.FindStringSubmatch(text)
		if m == nil || !strings.HasSuffix(title, ":") || title == "Usage:" || title == "Aliases:" || m[1] == "help" || m[1] == "completion" {
			continue
		}
		name := strings.TrimSpace(parent + " " + m[1])
		all = append(append(all, name), p.commands(name)...)
	}
	return all
}

// help records a command and the options in its help.
func (p *program) help(now facts, command string) {
	status, page := p.run(append(strings.Fields(command), "--help")...)
	if status != 0 {
		return
	}
	now["command "+command] = "there"
	option := regexp.MustCompile(`^ {2,}(-[^ ,]+(?:, -[^ ,]+)*)(?: (\S.*?))? {2,}(.*)$`)
	standard := regexp.MustCompile(`\(default ([^:)][^)]*)\)`)
	for line := range strings.SplitSeq(page, "\n") {
		m := option.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		kind := m[2]
		switch kind {
		case "":
			kind = "no value"
		case "string", "int", "duration", "stringArray":
		default:
			kind = "a value"
		}
		if d := standard.FindStringSubmatch(m[3]); d != nil {
			kind += ", else " + d[1]
		}
		for name := range strings.SplitSeq(m[1], ", ") {
			now["option "+command+" "+name] = kind
		}
	}
}

// statuses runs command lines in order, and records their exit statuses.
func (p *program) statuses(now facts) {
	for _, line := range []string{
		"", "nosuch", "-nosuch", "--nosuch", "version", "usage", "usage ls", "usage nosuch",
		"ls", "ls /", "-ls /", "dfs -ls /", "fs -ls /", "ls --nosuch /", "ls /nosuch", "ls -d /files /nosuch", "ls -Rrt /names", "ls -R -C /links", "lsr /moved",
		"cat", "cat /files", "cat /nosuch", "cat /files/byte", "text /files/byte", "head /files/byte", "tail /files/byte", "checksum /files",
		"mkdir /files", "mkdir -p /files", "mkdir /no/such", "mkdir -p /made/below",
		"test -e /files", "test -e /nosuch", "test -d /files/byte", "test -z /files/empty", "test -f /files", "test -s /files/byte", "test /files", "test -x /files",
		"put", "put nosuch /", "put cluster/cluster.json /put", "put cluster/cluster.json /put", "put -f cluster/cluster.json /put", "copyFromLocal cluster/logs /files",
		"get /files/byte got", "get /files/byte got", "get -f /files/byte got", "get /nosuch got", "copyToLocal /moved moved", "getmerge /names/many merged",
		"cp /files/byte /copied", "cp /files/byte /files/inline", "cp -f /files/byte /files/inline", "cp /nosuch /copied", "cp -p /moved /files",
		"mv /copied /moved/copied", "mv /nosuch /x", "mv /files /files/below", "appendToFile got /put", "append nosuch /put",
		"rmdir /files", "rmdir /made/below", "rm /files", "rm /nosuch", "rm -f /nosuch", "rm -r -skipTrash /moved", "rmr /made",
		"setrep 2 /files/byte", "setrep x /files/byte", "setrep -w 1 /files/inline", "chmod 9 /files/byte", "chmod -R u+rw,o-w /names", "chown nobody-has-this-name /files/byte",
		"chown 5:6 /files/byte", "chgrp 7 /nosuch", "stat /files", "stat -format=%n /files", "stat /nosuch", "truncate 5 /files/inline", "truncate x /files/inline", "truncate -w 5 /nosuch",
		"touch /touched", "touch -c /not-made", "touchz /empty", "touchz /files/byte", "ln -s a /links/new", "ln /files/byte /links/byte", "readlink /files/byte", "readlink /links/new",
		"find /files -name byte", "find /nosuch", "find / -nosuch", "count /", "count -q -h /nosuch", "du -s -h /", "dus /", "df", "df -h /",
		"fsck /", "fsck /nosuch", "fsck /files -files -blocks -locations", "fsck", "fileinfo /files/chunks", "fileinfo /files",
		"admin", "admin nosuch", "admin report", "admin -report", "dfsadmin -report -live", "admin safemode", "admin -safemode get", "admin fsck /", "admin safemode nosuch",
		"local", "local nosuch", "local status --dir nosuch", "local status --dir cluster", "local up --dir x --chunkservers 0", "local stop --dir cluster nosuch",
		"mini --nosuch", "demo --size x", "master --nosuch", "master --dead-after soon", "master nosuch", "chunkserver --reserve much", "config", "config show", "config show --nosuch", "config show nosuch",
		"mount", "umount nosuch", "mount -o ro,nosuch MASTERS no/such", "mount -d -o nosuch=1 MASTERS no/such",
		"mount -o ro,rw,allow_other,noallow_other,default_permissions,nonempty,noatime,relatime,local_locks,no_local_reads,sync,async,dirsync,noexec,nosuid,nodev,_netdev,nofail,x-any MASTERS no/such",
		"mount -o subdir=/files,attr_timeout=1s,max_readahead=1m,uid=5,gid=6,umask=022,log_file=log,log_level=info -o masters=MASTERS no/such",
	} {
		masters := p.masters()
		status, _ := p.run(strings.Fields(strings.ReplaceAll(line, "MASTERS", masters))...)
		now[fmt.Sprintf("status %q", line)] = fmt.Sprint(status)
	}
}

// masters returns the cluster's master addresses.
func (p *program) masters() string {
	var cluster struct {
		Masters []string `json:"masters"`
	}
	if err := json.Unmarshal(mustRead(p.t, filepath.Join(p.dir, "cluster", clusterJSON)), &cluster); err != nil || len(cluster.Masters) == 0 {
		p.t.Fatalf("%s names no masters: %v", clusterJSON, err)
	}
	return strings.Join(cluster.Masters, ",")
}

// fields records the fields and types of the commands' JSON output.
func (p *program) fields(now facts) {
	// The report describes clients only while one has a session, and a stored session expires.
	c, err := client.Dial(p.t.Context(), client.Config{Masters: strings.Split(p.masters(), ","), Caller: &client.Caller{}, Name: "compat"})
	if err == nil {
		defer c.Close()
		err = c.Mkdir(p.t.Context(), "/session", 0o755)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	note := func(command string, r io.Reader) {
		types := map[string]map[string]bool{}
		for d := json.NewDecoder(r); ; {
			var value any
			err := d.Decode(&value)
			if err == io.EOF {
				break
			}
			if err != nil {
				p.t.Errorf("dfs %s prints no JSON: %v", command, err)
				break
			}
			shape(types, "", value)
		}
		for field, is := range types {
			var all []string
			for name := range is {
				all = append(all, name)
			}
			slices.Sort(all)
			now["json "+command+" "+field] = strings.Join(all, " or ")
		}
	}
	for _, line := range []string{
		"ls --json -R /names", "ls --json /links /files", "stat --json /files/byte", "fileinfo --json /files/chunks", "find --json /files", "count --json /files", "du --json /files",
		"df --json", "checksum --json /files/chunk", "readlink --json /links/absolute", "fsck --json /files", "admin report --json", "admin safemode --json get", "setrep --json 1 /files/chunk",
		"truncate --json 7 /files/chunk", "rm --json /files/chunk", "version --json", "config show --json", "local status --json --dir cluster",
	} {
		_, out := p.run(strings.Fields(line)...)
		note(line, strings.NewReader(out))
	}

	// mini prints once it serves, and keeps running.
	const line = "mini --json --dir mini"
	ctx, cancel := context.WithTimeout(p.t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.bin, strings.Fields(line)...)
	cmd.Dir, cmd.Env = p.dir, p.env
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		p.t.Fatal(err)
	}
	var first json.RawMessage
	if err := json.NewDecoder(out).Decode(&first); err != nil {
		p.t.Errorf("dfs %s: %v", line, err)
	}
	note(line, bytes.NewReader(first))
	if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
		p.t.Error(err)
	}
	_, _ = io.Copy(io.Discard, out)
	_ = cmd.Wait() // the exit status is recorded separately
	now[fmt.Sprintf("status %q", line)] = fmt.Sprint(cmd.ProcessState.ExitCode())
}

// shape collects the types of a value and its elements, by JSON path.
func shape(types map[string]map[string]bool, place string, value any) {
	name := ""
	switch v := value.(type) {
	case nil:
		return // it can be anything
	case map[string]any:
		name = "object"
		for key, field := range v {
			shape(types, place+"."+key, field)
		}
	case []any:
		name = "array"
		for _, item := range v {
			shape(types, place+"[]", item)
		}
	case string:
		name = "string"
	case float64:
		name = "number"
	case bool:
		name = "boolean"
	}
	if types[place] == nil {
		types[place] = map[string]bool{}
	}
	types[place][name] = true
}

// setting is a line of `dfs config show --json`.
type setting struct {
	Daemon string          `json:"daemon"`
	Key    string          `json:"key"`
	Value  json.RawMessage `json:"value"`
	Origin string          `json:"origin"`
}

func (s setting) name() string { return "key " + s.Daemon + "." + s.Key }

func (p *program) settings(args ...string) map[string]setting {
	status, out := p.run(append([]string{"config", "show", "--json"}, args...)...)
	if status != 0 {
		p.t.Errorf("dfs config show --json %q: exit status %d", args, status)
	}
	all := map[string]setting{}
	for d := json.NewDecoder(strings.NewReader(out)); ; {
		var s setting
		if d.Decode(&s) != nil {
			return all
		}
		all[s.name()] = s
	}
}

// keys records the configuration keys and their defaults.
func (p *program) keys(now facts) {
	for name, s := range p.settings() {
		now[name] = string(s.Value)
	}
}

// oldKeys sets every key of a release to the value that it had, first in the environment and then
// in a file. Both must be accepted.
func (p *program) oldKeys(was facts) {
	own := *p
	files := map[string]string{}
	origin := map[string]string{}
	for name, value := range was {
		key, ok := strings.CutPrefix(name, "key ")
		if !ok {
			continue
		}
		daemon, key, _ := strings.Cut(key, ".")
		switch value { // an empty variable counts as unset
		case `""`:
			value = `"127.0.0.1:0"`
			if key == "backup_recipients" { // it takes only public keys, or this word
				value = `"none"`
			}
		case "[]", "null": // an empty list
			value = `["127.0.0.1:7400"]`
		}
		variable := "DFS_" + strings.ToUpper(daemon+"_"+key)
		own.env = append(own.env, variable+"="+strings.Trim(strings.ReplaceAll(value, `"`, ""), "[]"))
		origin[name] = variable
		files[daemon] += key + " = " + value + "\n"
	}
	for name, s := range own.settings() {
		if want := origin[name]; want != "" && s.Origin != want {
			p.t.Errorf("%s comes from %s, and %s is set", name, s.Origin, want)
		}
		delete(origin, name)
	}
	for name, variable := range origin {
		p.t.Errorf("%s of %s is not understood", name, variable)
	}
	for daemon, text := range files {
		path := filepath.Join(p.dir, daemon+".toml")
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			p.t.Fatal(err)
		}
		if status, _ := p.run("config", "show", daemon, "--config", path); status != 0 {
			p.t.Errorf("dfs %s does not understand the configuration file of a release:\n%s", daemon, text)
		}
	}
}
