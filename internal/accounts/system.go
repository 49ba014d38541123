package accounts

import (
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"dfs/internal/nss"
)

// system is the Directory of this machine. In a static binary, such as the packaged one, os/user
// reads only /etc/passwd and /etc/group. If the machine has other account sources, such as LDAP,
// system also runs getent and id.
type system struct {
	// run returns a program's first line of output, or "" if it fails. It is nil if the machine
	// uses only the files.
	run func(program string, args ...string) string

	mu    sync.Mutex
	since time.Time         // guarded by mu: when lines was last cleared
	lines map[string]string // guarded by mu: cached output, by command
}

// System returns a Names for this machine's accounts.
func System() *Names {
	s := &system{}
	if conf, _ := os.ReadFile("/etc/nsswitch.conf"); usesNameService(string(conf)) { // without this file, only the local files are used
		s.run = firstLine
	}
	return New(s)
}

// usesNameService reports whether an nsswitch.conf takes accounts from a server. It ignores
// systemd, which most machines list and which does not justify starting a process for each unknown
// id.
func usesNameService(conf string) bool {
	for line := range strings.Lines(conf) {
		line, _, _ = strings.Cut(line, "#")
		database, sources, _ := strings.Cut(line, ":")
		if slices.Contains([]string{"passwd", "group"}, strings.TrimSpace(database)) && slices.ContainsFunc(strings.Fields(sources), func(source string) bool {
			return source != "files" && source != "systemd" && !strings.ContainsAny(source, "[=]")
		}) {
			return true
		}
	}
	return false
}

func firstLine(program string, args ...string) string {
	line, _, _ := strings.Cut(nss.Run(program, args...), "\n")
	return line
}

// runCached calls run, or returns the cached output of a recent identical command.
func (s *system) runCached(program, what, key string) string {
	if s.run == nil {
		return ""
	}
	command := program + " " + what + " " + key
	s.mu.Lock()
	if time.Since(s.since) > cacheTTL {
		s.since, s.lines = time.Now(), map[string]string{}
	}
	line, ok := s.lines[command]
	s.mu.Unlock()
	if !ok {
		line = s.run(program, what, "--", key)
		s.mu.Lock()
		s.lines[command] = line
		s.mu.Unlock()
	}
	return line
}

// entry returns an account's name, password, id and at least one more field. getent treats a
// numeric name as an id, and may return other names in a different spelling.
func (s *system) entry(database, key string, byName bool) ([]string, error) {
	fields := strings.Split(s.runCached("getent", database, key), ":")
	if len(fields) < 4 || byName && fields[0] != key && !strings.ContainsFunc(key, unicode.IsLetter) {
		return nil, fs.ErrNotExist
	}
	return fields, nil
}

func (s *system) user(inFiles func(string) (*user.User, error), key string, byName bool) (*user.User, error) {
	u, err := inFiles(key)
	// If the files lack the process's own user, os/user in a static binary makes one up from $USER,
	// which may be left over from another user.
	if err == nil && (u.Uid != strconv.Itoa(os.Getuid()) || s.run == nil || inPasswd(u)) {
		return u, nil
	}
	fields, missing := s.entry("passwd", key, byName)
	if missing != nil {
		return u, err
	}
	u = &user.User{Username: fields[0], Uid: fields[2], Gid: fields[3]}
	if len(fields) > 5 {
		u.HomeDir = fields[5]
	}
	return u, nil
}

// inPasswd reports whether /etc/passwd has a user with this name and id.
func inPasswd(u *user.User) bool {
	text, _ := os.ReadFile("/etc/passwd") // without the file, getent decides
	for line := range strings.Lines(string(text)) {
		if fields := strings.Split(line, ":"); len(fields) > 2 && fields[0] == u.Username && fields[2] == u.Uid {
			return true
		}
	}
	return false
}

func (s *system) group(inFiles func(string) (*user.Group, error), key string, byName bool) (*user.Group, error) {
	if g, err := inFiles(key); err == nil {
		return g, nil
	}
	fields, err := s.entry("group", key, byName)
	if err != nil {
		return nil, err
	}
	return &user.Group{Name: fields[0], Gid: fields[2]}, nil
}

func (s *system) UserByID(id string) (*user.User, error) { return s.user(user.LookupId, id, false) }

func (s *system) UserByName(name string) (*user.User, error) { return s.user(user.Lookup, name, true) }

func (s *system) GroupByID(id string) (*user.Group, error) {
	return s.group(user.LookupGroupId, id, false)
}

func (s *system) GroupByName(name string) (*user.Group, error) {
	return s.group(user.LookupGroup, name, true)
}

func (s *system) GroupsOf(u *user.User) ([]string, error) {
	if ids := strings.Fields(s.runCached("id", "-G", u.Username)); len(ids) > 0 {
		return ids, nil
	}
	return u.GroupIds()
}
