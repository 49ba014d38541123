package fusefs_test

import (
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// stage is when the differential test consults a declared difference.
type stage int

const (
	beforeCall   stage = iota // the call is left out
	afterRefusal              // ext4 has refused the call, and a mount would not: it is left out there
	onDifference              // the results differ; the states must still be equal
	afterCall                 // the rule may change both sides, to keep them equal
)

// event is a call with what is known of it at a stage.
type event struct {
	*call
	local, mounted *side
	want, got      result
}

// declaredDifference is one that the differential test tolerates.
type declaredDifference struct {
	words   string // from its item in docs/reference/posix.md
	stage   stage
	applies func(e *event) bool
}

const setID = unix.S_ISUID | unix.S_ISGID

func declaredDifferences() []declaredDifference {
	return []declaredDifference{
		{"`access(W_OK)` succeeds on an immutable file", onDifference, func(e *event) bool {
			return e.is("access") && e.want.errno == unix.EPERM && e.got.errno == 0
		}},
		{"Removing the default ACL of a regular file", onDifference, func(e *event) bool {
			return e.is("removexattr") && e.text == defaultACL && e.stat().Mode&unix.S_IFMT == unix.S_IFREG && e.involves(immutable|appendOnly) && e.got.errno == 0
		}},
		{"may fail with EACCES, EISDIR or ENOTDIR instead of EPERM", onDifference, func(e *event) bool {
			earlier := slices.Contains([]unix.Errno{unix.EACCES, unix.EISDIR, unix.ENOTDIR}, e.got.errno) ||
				e.is("linkat") && e.got.errno == unix.ENOENT && e.stat().Nlink == 0
			return e.want.errno == unix.EPERM && e.involves(immutable|appendOnly) && earlier
		}},
		{"uses the kernel's cached owner and sticky bit", beforeCall, func(e *event) bool {
			if !e.is("chmod", "lchown", "utimensat", "setxattr", "removexattr") || e.stat().Mode&unix.S_IFMT != unix.S_IFDIR {
				return false
			}
			_, _ = os.Stat(e.mounted.path(e.mount, e.path)) // shows the kernel the present ones
			return false
		}},
		{"the new owner can get EPERM until it calls `fstat`", beforeCall, func(e *event) bool {
			if e.is("fchmod", "fchown") && e.user != 0 && int(e.stat().Uid) == int(users[e.user].uid) {
				_, _ = os.Stat(e.mounted.files[e.slot].procPath()) // shows the kernel the present owner
			}
			return false
		}},
		{"`fcntl` can set or clear O_APPEND on an append-only file", afterRefusal, func(e *event) bool {
			return e.is("F_SETFL") && e.want.errno == unix.EPERM && e.involves(appendOnly)
		}},
		{"a write fails with EPERM if `fcntl` has cleared O_APPEND", beforeCall, func(e *event) bool {
			if !e.is("pwritev2") || !e.involves(appendOnly) {
				return false
			}
			f := e.local.files[e.slot]
			now, _ := unix.FcntlInt(uintptr(f.fd), unix.F_GETFL, 0)
			return f.flags&unix.O_APPEND != 0 && now&unix.O_APPEND == 0
		}},
		{"A shared writable mapping succeeds despite either flag", beforeCall, func(e *event) bool {
			return e.is("store to a mapping", "load from a mapping") && e.involves(immutable|appendOnly)
		}},
		{"the descriptor keeps failing", afterCall, func(e *event) bool {
			if !e.is("pwritev2") || e.got.errno != unix.EPERM {
				return false
			}
			e.local.close(e.slot)
			e.mounted.close(e.slot)
			return true
		}},
		{"Appending to an append-only file, or `fallocate`, clears setuid", afterRefusal, func(e *event) bool {
			return e.is("pwritev2", "fallocate") && e.want.errno == unix.EPERM && e.involves(appendOnly) && !e.involves(immutable) && e.privileged()
		}},
		{"removes an append-only file's capabilities", afterRefusal, func(e *event) bool {
			removes := e.is("removexattr") && e.text == capabilityAttribute ||
				e.is("truncate", "ftruncate", "open", "lchown", "fchown", "fallocate", "pwritev2") && e.hasCapabilities()
			return removes && e.involves(appendOnly) && e.local.hasOpen(e.target(), func(f *openFile) bool {
				return f.mount == e.mount && (f.flags&unix.O_ACCMODE != unix.O_RDONLY || f.flags&unix.O_CREAT != 0)
			})
		}},
		{"A store through a mapping clears capabilities", beforeCall, func(e *event) bool {
			return e.is("store to a mapping") && e.hasCapabilities()
		}},
		{"O_DIRECT has no alignment requirements", beforeCall, func(e *event) bool {
			const both = unix.O_DIRECT | unix.O_APPEND // other direct writes are aligned by transfer
			if !e.is("pwritev2") {
				return false
			}
			flags, _ := unix.FcntlInt(uintptr(e.local.files[e.slot].fd), unix.F_GETFL, 0)
			return flags&both == both && e.stat().Size%4096 != 0
		}},
		{"`chown(-1, -1)` changes nothing", beforeCall, func(e *event) bool {
			return e.is("lchown", "fchown") && e.uid == -1 && e.gid == -1 && e.privileged()
		}},
		{"`fallocate` updates timestamps only if it grows the file or clears data", beforeCall, func(e *event) bool {
			if !e.is("fallocate") {
				return false
			}
			st, zeroes := e.stat(), e.flags&^unix.FALLOC_FL_KEEP_SIZE != 0
			grows := e.flags&unix.FALLOC_FL_KEEP_SIZE == 0 && int64(e.off+e.size) > st.Size
			// SEEK_DATA would not do: ext4 counts the cached pages of an unwritten extent as data.
			data, _ := os.ReadFile(e.target())
			data = data[min(e.off, len(data)):min(e.off+e.size, len(data))]
			clears := zeroes && slices.ContainsFunc(data, func(b byte) bool { return b != 0 })
			return st.Mtim.Sec < setTimesBefore.Unix() && !grows && !clears
		}},
		{"Other mounts see a new modification time after a write, but while the file is open", beforeCall, func(e *event) bool {
			if e.is("pwritev2", "fallocate", "store to a mapping") {
				e.local.files[e.slot].written = true // see writtenElsewhere
			}
			return false
		}},
		{"even if another mount has set them since its last write", beforeCall, func(e *event) bool {
			sets := e.is("setxattr") && e.text == capabilityAttribute ||
				e.is("chmod", "fchmod") && e.mode&setID != 0 || e.is("lchown", "fchown") && e.privileged()
			return sets && e.local.writtenElsewhere(e.target(), e.mount)
		}},
		{"an unprivileged user opened this or another writable descriptor", beforeCall, func(e *event) bool {
			return e.is("pwritev2", "fallocate", "store to a mapping") && e.stat().Mode&setID != 0 && e.local.hasOpen(e.target(), func(f *openFile) bool {
				return f.mount == e.mount && f.flags&unix.O_ACCMODE != unix.O_RDONLY && f.user != 0 && (f.user != e.user || e.is("store to a mapping"))
			})
		}},
		{"Capabilities that are set while a file is open", beforeCall, func(e *event) bool {
			return e.is("setxattr") && e.text == capabilityAttribute && e.local.hasOpen(e.target(), func(f *openFile) bool {
				return f.flags&(unix.O_DIRECT|unix.O_APPEND) != 0 && f.flags&unix.O_ACCMODE != unix.O_RDONLY
			})
		}},
	}
}

// declared reports whether a declared difference applies to a call at a stage.
func (d *differential) declared(e *event, at stage) (any bool) {
	for _, rule := range declaredDifferences() {
		if rule.stage == at && rule.applies(e) {
			d.tolerated[rule.words]++
			any = true
		}
	}
	return any
}

func (e *event) is(kinds ...string) bool { return slices.Contains(kinds, e.kind.name) }

// target returns the local path of the file that the call is about.
func (e *event) target() string {
	if e.kind.onFile {
		return e.local.files[e.slot].procPath()
	}
	return e.local.path(0, e.path)
}

// involves reports whether a file of the call, or a directory that it changes, has one of some
// flags.
func (e *event) involves(flags uint64) bool {
	paths := []string{e.target()}
	for _, name := range []string{e.path, e.path2} {
		if name != "" && e.kind.changesNames {
			paths = append(paths, e.local.path(0, name), e.local.path(0, path.Dir(name)))
		}
	}
	return slices.ContainsFunc(paths, func(p string) bool {
		var x unix.Statx_t // its attributes have the values of the flags
		return unix.Statx(unix.AT_FDCWD, p, 0, 0, &x) == nil && x.Attributes&flags != 0
	})
}

func (e *event) hasCapabilities() bool {
	_, err := unix.Getxattr(e.target(), capabilityAttribute, nil)
	return err == nil
}

// privileged reports whether the call's file is setuid or setgid, or has capabilities.
func (e *event) privileged() bool {
	return e.stat().Mode&setID != 0 || e.hasCapabilities()
}

func (e *event) stat() (st unix.Stat_t) {
	unix.Stat(e.target(), &st) // it stays empty if there is no such file
	return st
}

// writtenElsewhere reports whether a file has been written through a descriptor that is still open,
// on another mount than the one given.
func (s *side) writtenElsewhere(path string, mount int) bool {
	return s.hasOpen(path, func(f *openFile) bool { return f.written && f.mount != mount })
}

// hasOpen reports whether a file is open through a descriptor that matches.
func (s *side) hasOpen(path string, match func(*openFile) bool) bool {
	file, err := os.Stat(path)
	return err == nil && slices.ContainsFunc(s.files[:], func(f *openFile) bool {
		if f == nil || !match(f) {
			return false
		}
		open, err := os.Stat(f.procPath())
		return err == nil && os.SameFile(file, open)
	})
}

// TestToleratedDifferencesAreDeclared requires the rules and the items of the page's list to match
// one to one.
func TestToleratedDifferencesAreDeclared(t *testing.T) {
	const name, heading = "docs/reference/posix.md", "## Differences in individual calls\n"
	page, err := os.ReadFile("../" + name)
	must(t, err)
	_, section, _ := strings.Cut(string(page), heading)
	section, _, _ = strings.Cut(section, "\n## ")
	var items []string
	for _, item := range strings.Split(section, "\n- ")[1:] {
		item, _, _ = strings.Cut(item, "\n\n")
		items = append(items, strings.Join(strings.Fields(item), " "))
	}
	for _, rule := range declaredDifferences() {
		i := slices.IndexFunc(items, func(item string) bool { return strings.Contains(item, rule.words) })
		if i < 0 {
			t.Errorf("%s has no item of its own that says %q", name, rule.words)
			continue
		}
		items = slices.Delete(items, i, i+1)
	}
	for _, item := range items {
		t.Errorf("%s lists a difference that no rule tolerates: %s", name, item)
	}
}
