package mount

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
)

// settings tell a worker what to mount. A guard hands them to workers of later releases, and to the
// guard that takes over, so fields may only be added.
type settings struct {
	Masters []string `json:"masters"`
	Source  string   `json:"source"` // where the addresses have come from, for messages
	Subdir  string   `json:"subdir"`
	Spelled string   `json:"spelled,omitempty"` // see Args.spelled
	Dir     string   `json:"dir"`               // absolute
	Options []string `json:"options"`           // the values of -o; the fields here override them
	Sloppy  bool     `json:"sloppy,omitempty"`

	Background bool   `json:"background,omitempty"` // the log goes to LogFile or syslog
	LogFile    string `json:"log_file,omitempty"`
	Spare      bool   `json:"spare,omitempty"` // the guard has started as a spare
}

// settings returns those of the command line. dir is the absolute mount point.
func (m *Args) settings(env *cli.Env, dir string) (settings, error) {
	where, err := m.cluster(env)
	s := settings{Masters: where.Masters, Source: where.Source, Subdir: m.Subdir, Spelled: m.spelled, Options: m.options, Sloppy: m.sloppy}
	return m.placed(s, dir), err
}

// placed adds to settings what depends on this guard's process.
func (m *Args) placed(s settings, dir string) settings {
	s.Dir, s.Background, s.Spare, s.LogFile = dir, m.Background, m.spare, cmp.Or(m.logFile, s.LogFile)
	if abs, err := filepath.Abs(s.LogFile); s.LogFile != "" && err == nil {
		s.LogFile = abs
	}
	return s
}

func encodeSettings(s settings, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return json.Marshal(s)
}

func decodeSettings(encoded []byte) (s settings, _ *Args, _ error) {
	if err := json.Unmarshal(encoded, &s); err != nil {
		return s, nil, fmt.Errorf("reading the mount's settings: %w", err)
	}
	m, err := s.args()
	return s, m, err
}

// args is the inverse of Args.settings.
func (s *settings) args() (*Args, error) {
	m := NewArgs()
	m.sloppy, m.spare, m.spelled = s.Sloppy, s.Spare, s.Spelled
	for _, list := range s.Options {
		if err := m.SetOptions(list); err != nil {
			return nil, err
		}
	}
	m.Masters, m.Subdir, m.Dir, m.Background, m.logFile = strings.Join(s.Masters, ","), s.Subdir, s.Dir, s.Background, s.LogFile
	return m, nil
}

// succeed returns the settings with which this command takes a mount over.
func (m *Args) succeed(env *cli.Env, dir string, encoded []byte) (settings, error) {
	s, old, err := decodeSettings(encoded)
	switch {
	case err != nil:
	case m.sourced:
		s, err = m.settings(env, dir)
	default:
		if err := old.checkReversals(m.options); err != nil {
			return s, err
		}
		s = m.placed(s, dir)
		s.Options, s.Subdir = slices.Concat(s.Options, m.options), cmp.Or(m.Subdir, s.Subdir)
		if m.Masters != "" {
			var where cli.Target
			where, err = m.cluster(env)
			s.Masters, s.Source = where.Masters, where.Source
		}
	}
	if err != nil {
		return s, err
	}
	next, err := s.args()
	if err != nil {
		return s, err
	}
	was, now := old.fixedOptions(), next.fixedOptions()
	for i, o := range was {
		if o != now[i] {
			return s, fmt.Errorf("a takeover cannot change the option %s from %v to %v; keep it, or unmount and mount again", o.name, o.value, now[i].value)
		}
	}
	return s, nil
}

// checkReversals refuses added options that ask for a default, which the parser ignores, where the
// mount has the opposite.
func (m *Args) checkReversals(added []string) error {
	o := &m.Opts
	reversed := map[string]bool{"rw": o.ReadOnly, "exec": o.NoExec, "suid": o.NoSetuid, "dev": o.NoDevices, "atime": o.NoAtime, "relatime": o.NoAtime}
	reversed["symfollow"] = o.NoSymlinks
	for name := range strings.SplitSeq(strings.Join(added, ","), ",") {
		if reversed[name] {
			return fmt.Errorf("-o %s cannot undo an option of the mount; name the masters and all options, or unmount and mount again", name)
		}
	}
	return nil
}

type optionValue struct {
	name  string
	value any
}

// fixedOptions returns the options that last as long as the mount, because the kernel has them or
// because programs hold handles that depend on them.
func (m *Args) fixedOptions() []optionValue {
	o := &m.Opts
	return []optionValue{
		{"subdir", filepath.Join("/", m.Subdir)},
		{"ro", o.ReadOnly},
		{"allow_other", o.AllowOther},
		{"acl", o.ACL || o.Mapped},
		{"local_locks", o.LocalLocks},
		{"direct_io", o.DirectIO},
		{"idmap", o.Mapped},
		{"noexec", o.NoExec},
		{"nosuid", o.NoSetuid},
		{"nodev", o.NoDevices},
		{"nosymfollow", o.NoSymlinks},
		{"context", strings.Join(slices.Sorted(slices.Values(o.SELinux)), ",")},
		{"max_readahead", o.MaxReadahead},
		{"export", o.Export},
	}
}
