package mount

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/fusefs"
	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// MountOptionHelp lists the options of -o with their help texts.
var MountOptionHelp = []struct{ Name, Usage string }{
	{"ro", "mount read-only"},
	{"allow_other", "let other users access the mount; this is the default when root mounts"},
	{"noallow_other", "restrict access to the user who mounted the file system"},
	{"default_permissions", "ignored: the kernel always checks permissions"},
	{"nonempty", "allow mounting over a directory that is not empty, as mount(8) and fstab always do"},
	{"bg", "mount even if no master responds, and keep connecting in the background; programs that use the mount block until the cluster is reachable; recommended for /etc/fstab"},
	{"subdir=PATH", "mount this directory of the cluster instead of its root"},
	{"noatime", "do not update access times on reads; the default is relatime"},
	{"acl, noacl", "with acl, the default, programs can read and set POSIX ACLs, and the kernel enforces them; noacl speeds up access to other users' files and directories, and the masters still enforce ACLs"},
	{"local_locks", "keep file locks in the local kernel, where other mounts do not see them"},
	{"direct_io", "bypass the page cache and write-back of data, for files that grow while several machines use them; small reads and writes are slower, and shared mappings require Linux 6.6 or later"},
	{"whole_appends", "before Linux 6.6, keep other machines from tearing the appends to a file that is also open for reading, as with \"a+\"; such a descriptor then cannot be mapped shared; later kernels need no option"},
	{"no_local_reads", "disable local (short-circuit) reads, and use sockets even for chunkservers on this machine"},
	{"rack=NAME", "set the rack of a machine that runs no chunkserver; reads and writes prefer chunkservers in that rack"},
	{"sync", "disable write-back of data, so that each write waits for the replicas; implies dirsync; by default, the mount waits at fsync, at close, and when another client accesses the file"},
	{"dirsync", "disable write-back of directory changes, so that each create, rename and remove is committed before it returns; by default, they are committed up to 100 ms later or at fsync"},
	{"close=MODE", "with sync, the default, a closed file survives the loss of this machine; with async, close does not wait for a new file, which speeds up builds and unpacking, but a mount that dies or is disconnected can lose files that were closed and not synced; async has no effect with the options sync and dirsync"},
	{"attr_timeout=TIME", "cache attributes and names for this long without revalidation, which delays changes from other clients by up to the same time; the default is 0"},
	{"max_readahead=SIZE", "set the kernel's maximum readahead, from 4k to 1g; the default is 4m, and more than 128k requires root; the kernel also reads this much around each fault of a mapped file; if set, it also limits the mount's own readahead"},
	{"max_inodes=N", "ask the kernel to evict unused inodes when it caches more than N, which limits the mount's memory use; the minimum is 1000 and the default is 500000"},
	{"http_listen=HOST:PORT", "serve Prometheus metrics (/metrics) and the health check (/healthz) on this address, without authentication"},
	{"uid=N, gid=N", "show all files as owned by this user or group id"},
	{"umask=MODE", "clear these octal bits in the permissions that the mount shows"},
	{"idmap", "allow ID-mapped mounts, which container runtimes use for user namespaces; only the kernel checks permissions, and the mount sends all requests as root; requires Linux 6.12 or later, root, and a machine whose token was created with --root"},
	{"export", "prepare the mount for NFS-Ganesha: a position in a directory stays valid after the directory is closed; implies sync and dirsync; requires a machine whose token was created with --root and no other limits, and cannot be combined with subdir or close=async"},
	{"noexec, nosuid, nodev", "disallow program execution, setuid and setgid bits, or device files, as in mount(8); without TLS, nosuid and nodev always apply"},
	{"nosymfollow", "do not follow symbolic links on the mount; requires Linux 5.10 or later, and the Hadoop adapter cannot use such a mount"},
	{"context=LABEL", "set the SELinux label of all files; fscontext, defcontext and rootcontext also work as in mount(8)"},
	{"masters=A;B", "set the addresses of the masters, separated by semicolons, for an fstab line whose source is \"dfs\""},
	{"log_file=FILE", "write the log of a background mount to this file instead of syslog"},
	{"log_level=LEVEL", "set the log level: off, error, warn, info, debug or trace; the default is warn"},
}

// Args is a parsed command line of `dfs mount`.
type Args struct {
	Masters           string // "" means the current cluster
	Subdir            string
	Dir               string
	Background        bool
	retryInBackground bool // bg
	sloppy            bool // ignore unknown options
	Opts              fusefs.Options
	allSockets        bool // no local reads
	syncNames         bool // dirsync
	rack              string
	HTTPListen        string
	logLevel          string
	logFile           string

	options  []string // the arguments of SetOptions, for workers
	takeOver bool     // --take-over
	version  string   // of this program, in a worker
	sourced  bool     // the command line has a source
	// isHelper is set if mount(8) has started this process. Its caller may be an automounter. Until
	// that has its answer, the kernel blocks all other process groups at the mount point.
	isHelper bool
	// spelled is the source as mount(8) has given it, which the kernel then gets. libmount
	// remembers _netdev by that spelling. With another one, systemd would stop the network before
	// the mount.
	spelled string

	leave <-chan struct{} // as in mountguard.Config; set by RunPaired
	spare bool            // the guard starts as a spare
}

// NewArgs returns the defaults of a mount.
func NewArgs() *Args {
	return &Args{logLevel: "warn", Opts: fusefs.Options{AllowOther: os.Geteuid() == 0, ACL: true}}
}

// IgnoredMountOptions are the fstab options that have no effect on dfs.
var IgnoredMountOptions = []string{
	"rw", "defaults", "_netdev", "auto", "noauto", "user", "users", "nouser", "owner", "group", "exec", "suid", "dev",
	"atime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime", "nostrictatime", "lazytime", "nolazytime", "nofail",
	"silent", "loud", "mand", "nomand", "iversion", "noiversion", "symfollow", "seclabel", "default_permissions", "comment", "big_writes", "intr",
}

// minInodes is the lowest max_inodes.
const minInodes = 1000

// errUnknownOption marks an unknown option, which mount -s ignores.
var errUnknownOption = errors.New("unknown option")

// SetOptions reads the value of one -o.
func (m *Args) SetOptions(list string) error {
	m.options = append(m.options, list)
	for _, o := range splitOptions(list) {
		name, value, hasValue := strings.Cut(o, "=")
		if err := m.setOption(name, value, hasValue); err != nil && !(m.sloppy && errors.Is(err, errUnknownOption)) {
			return &cli.UsageError{Text: fmt.Sprintf("mount: -o %s: %v", o, err)}
		}
	}
	return nil
}

// splitOptions splits a list at the commas outside double quotes, as mount(8) does. SELinux labels
// can contain commas. A quote that is not closed has no effect.
func splitOptions(list string) (options []string) {
	for parts := strings.Split(list, ","); len(parts) > 0; {
		n := 1
		if strings.Count(parts[0], `"`)%2 == 1 {
			n += 1 + slices.IndexFunc(parts[1:], func(part string) bool { return strings.Contains(part, `"`) })
		}
		options, parts = append(options, strings.Join(parts[:n], ",")), parts[n:]
	}
	return options
}

func (m *Args) setOption(name, value string, hasValue bool) (err error) {
	number := func(base int) *uint32 {
		n, perr := strconv.ParseUint(value, base, 32)
		if perr != nil {
			err = fmt.Errorf("%q is not a number", value)
		}
		v := uint32(n)
		return &v
	}
	switch name {
	case "":
	case "remount":
		return errors.New("remounting is not supported; unmount and mount again. Most options other than ro can also change with: dfs mount -d --take-over -o OPTIONS DIR")
	case "ro":
		m.Opts.ReadOnly = true
	case "allow_other":
		m.Opts.AllowOther = true
	case "noallow_other":
		m.Opts.AllowOther = false
	case "bg":
		m.retryInBackground = true
	case "idmap":
		m.Opts.Mapped = true
	case "export":
		m.Opts.Export = true
	case "noatime":
		m.Opts.NoAtime = true
	case "acl", "noacl":
		m.Opts.ACL = name == "acl"
	case "local_locks":
		m.Opts.LocalLocks = true
	case "whole_appends":
		m.Opts.WholeAppends = true
	case "direct_io":
		m.Opts.DirectIO = true
	case "no_local_reads":
		m.allSockets = true
	case "rack":
		m.rack = value
	case "sync", "async":
		m.Opts.Sync = name == "sync"
	case "dirsync":
		m.syncNames = true
	case "close":
		if value != "sync" && value != "async" {
			return errors.New("expected close=sync or close=async")
		}
		m.Opts.AsyncClose = value == "async"
	case "nonempty":
		m.Opts.NonEmpty = true
	case "noexec":
		m.Opts.NoExec = true
	case "nosuid":
		m.Opts.NoSetuid = true
	case "nodev":
		m.Opts.NoDevices = true
	case "nosymfollow":
		m.Opts.NoSymlinks = true
	case "context", "fscontext", "defcontext", "rootcontext":
		if value == "" || strings.Count(value, `"`)%2 == 1 {
			return errors.New("expected a label, in double quotes if it has commas")
		}
		if option := name + "=" + value; !slices.Contains(m.Opts.SELinux, option) { // A takeover may repeat it.
			m.Opts.SELinux = append(m.Opts.SELinux, option)
		}
	case "subdir":
		m.Subdir = value
	case "masters":
		m.Masters = strings.ReplaceAll(value, ";", ",")
	case "log_file":
		m.logFile = value
	case "log_level":
		m.logLevel = value
	case "uid":
		m.Opts.Show.UID = number(10)
	case "gid":
		m.Opts.Show.GID = number(10)
	case "umask":
		m.Opts.Show.Umask = *number(8) & 0o777
	case "attr_timeout":
		if m.Opts.AttrTimeout, err = conf.ParseDuration(value); err != nil {
			seconds, perr := strconv.ParseFloat(value, 64)
			if perr != nil || seconds < 0 || seconds > 1e6 {
				return fmt.Errorf("%q is not a duration such as 1s or 200ms", value)
			}
			m.Opts.AttrTimeout, err = time.Duration(seconds*float64(time.Second)), nil
		}
	case "max_readahead":
		var size conf.Size
		if err := size.UnmarshalText([]byte(value)); err != nil {
			return err
		}
		if size < 4*dfs.KiB || size > dfs.GiB {
			return fmt.Errorf("%q: expected 4k to 1g", value)
		}
		m.Opts.MaxReadahead = uint32(size)
	case "max_inodes":
		if m.Opts.MaxInodes, err = strconv.Atoi(value); err != nil || m.Opts.MaxInodes < minInodes {
			return fmt.Errorf("%q: expected a number of at least %d", value, minInodes)
		}
	case "http_listen":
		m.HTTPListen, err = value, config.ListenRule(name, false)(value)
	default:
		if slices.Contains(IgnoredMountOptions, name) || strings.HasPrefix(name, "x-") {
			return nil
		}
		return fmt.Errorf("%w%s", errUnknownOption, nearestMountOption(name))
	}
	if hasValue && value == "" {
		return errors.New("this option needs a value")
	}
	return err
}

// check refuses options that do not go together. Those with export would break a promise of NFS.
func (m *Args) check() error {
	switch show := m.Opts.Show; {
	case m.Opts.Mapped && (os.Geteuid() != 0 || m.retryInBackground || show.UID != nil || show.GID != nil || show.Umask != 0):
		return &cli.UsageError{Text: "mount: -o idmap requires root, and cannot be combined with bg, uid, gid or umask, because the kernel needs the real owners and permissions"}
	case !m.Opts.Export:
	case m.Opts.AsyncClose:
		return &cli.UsageError{Text: "mount: -o export cannot be combined with close=async, because NFS clients do not repeat what the server has acknowledged; remove close=async"}
	case strings.Trim(m.Subdir, "/") != "":
		return &cli.UsageError{Text: "mount: -o export cannot be combined with a subdirectory, because file handles work only on a mount of the cluster's root; mount the root, and name the subdirectory in the NFS server's configuration"}
	}
	return nil
}

// nearestMountOption suggests a correction for an unknown option.
func nearestMountOption(name string) string {
	var known []string
	for _, o := range MountOptionHelp {
		for one := range strings.SplitSeq(o.Name, ", ") {
			one, _, _ = strings.Cut(one, "=")
			known = append(known, one)
		}
	}
	near := cli.Nearest(name, known)
	if len(near) == 0 {
		return " (see dfs mount --help)"
	}
	return "; did you mean " + near[0] + "?"
}

// SetSource reads MASTERS[:/subdir], dfs://MASTERS/subdir, or none (for fstab: "dfs", "none").
func (m *Args) SetSource(s string) {
	if rest, ok := strings.CutPrefix(s, cli.Scheme); ok {
		host, path, found := strings.Cut(rest, "/")
		m.Masters = host
		if found && path != "" {
			m.Subdir = "/" + path
		}
		return
	}
	if masters, path, found := strings.Cut(s, ":/"); found {
		m.Masters = masters
		if path != "" {
			m.Subdir = "/" + path
		}
		return
	}
	if s != "dfs" && s != "none" {
		m.Masters = s
	}
}
