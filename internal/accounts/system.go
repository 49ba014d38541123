package accounts

import (
	"cmp"
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"dfs/internal/dfserr"
	"dfs/internal/nss"
)

// system is the Directory of this machine. In a static binary, such as the packaged one, os/user
// reads only /etc/passwd and /etc/group. If the machine has other account sources, such as LDAP,
// system also runs getent and id.
type system struct {
	// run is nss.Run, or nil if the machine uses only the files.
	run func(program string, args ...string) (string, error)

	mu    sync.Mutex
	since time.Time                         // guarded by mu: when runs was last cleared
	runs  map[string]func() (string, error) // guarded by mu: by command; each waits for its output
}

// System returns a Names for this machine's accounts.
func System() *Names {
	s := &system{}
	if conf, _ := os.ReadFile("/etc/nsswitch.conf"); usesNameService(string(conf)) { // without this file, only the local files are used
		s.run = nss.Run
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

// runCached returns the first line of a command's output. Concurrent and recent identical commands
// share one run, unless it has failed.
func (s *system) runCached(program, what, key string) (string, error) {
	if s.run == nil {
		return "", nil
	}
	command := program + " " + what + " " + key
	s.mu.Lock()
	if time.Since(s.since) > cacheTTL {
		s.since, s.runs = time.Now(), map[string]func() (string, error){}
	}
	output := s.runs[command]
	if output == nil {
		output = sync.OnceValues(func() (string, error) { return s.run(program, what, "--", key) })
		s.runs[command] = output
	}
	s.mu.Unlock()
	text, err := output()
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.runs, command)
		return "", dfserr.Errorf(dfserr.ErrUnavailable, "%q: %v", command, err)
	}
	line, _, _ := strings.Cut(text, "\n")
	return line, nil
}

// entry returns an account's name, password, id and at least one more field. getent treats a
// numeric name as an id, and may return other names in a different spelling.
func (s *system) entry(database, key string, byName bool) ([]string, error) {
	asked := key
	if database == "passwd" && byName && !strings.ContainsFunc(key, unicode.IsLetter) { // Only id tries such a key as a name.
		id, err := s.runCached("id", "-u", key)
		if err != nil {
			return nil, err
		}
		asked = cmp.Or(id, key)
	}
	line, err := s.runCached("getent", database, asked)
	if err != nil {
		return nil, err
	}
	fields := strings.Split(line, ":")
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
	if dfserr.IsShortage(err) {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "%v", err)
	}
	fields, err := s.entry("passwd", key, byName)
	if err != nil {
		return nil, err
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
	if line, err := s.runCached("id", "-G", u.Username); line != "" || err != nil {
		return strings.Fields(line), err
	}
	ids, err := u.GroupIds()
	if dfserr.IsShortage(err) {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "%v", err)
	}
	return ids, err
}
