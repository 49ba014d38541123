package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/permission"
	"dfs/internal/suite"
)

// aclOf returns the attribute for entries such as "u::6 u:70001:4 g::4 m::4 o::0".
func aclOf(t testing.TB, text string) []byte {
	t.Helper()
	var entries []permission.ACLEntry
	for field := range strings.FieldsSeq(text) {
		e, parts := permission.ACLEntry{}, strings.Split(field, ":")
		e.Tag = map[byte]permission.ACLTag{'u': permission.ACLOwner, 'g': permission.ACLOwnerGroup, 'm': permission.ACLMask, 'o': permission.ACLOther}[field[0]]
		if _, err := fmt.Sscan(parts[1], &e.ID); err == nil {
			e.Tag <<= 1
		}
		e.Perm = permission.Access(parts[2][0] - '0')
		entries = append(entries, e)
	}
	acl, err := permission.NewACL(entries)
	if err != nil {
		t.Fatal(err)
	}
	return []byte(acl)
}

const accessACL, defaultACL = permission.AccessACLName, permission.DefaultACLName

func (p *posix) setACL(name, which, text string) error {
	return unix.Setxattr(p.p(name), which, aclOf(p, text), 0)
}

func (p *posix) hasACL(name, which, text string) {
	p.Helper()
	buf := make([]byte, 1000)
	n, err := unix.Getxattr(p.p(name), which, buf)
	if text == "" {
		p.errno(err, unix.ENODATA)
		return
	}
	p.must(err)
	p.equal(fmt.Sprint(permission.ACL(buf[:n]).Entries()), fmt.Sprint(permission.ACL(aclOf(p, text)).Entries()))
}

// opens returns the modes in which a user can open a file: "r", "w", and "b" for both at once.
func (p *posix) opens(name string, uid int, groups ...int) (can string) {
	p.as(uid, nobody, groups, func() {
		for flags, letter := range []string{"r", "w", "b"} {
			if fd, err := unix.Open(p.p(name), flags, 0); err == nil {
				can += letter
				unix.Close(fd)
			}
		}
	})
	return can
}

func aclCases() []posixCase {
	return []posixCase{
		{"acl/decides for users and groups, within the mask", func(p *posix) {
			p.file("f", "x")
			p.must(p.setACL("f", accessACL, "u::6 u:70001:6 u:70002:0 g::0 g:70010:4 g:70012:2 m::6 o::4"))
			p.equal(p.perm("f"), uint32(0o664))
			who := func() string {
				return fmt.Sprint([]string{p.opens("f", alice), p.opens("f", bob, team), p.opens("f", 5, team, 70012), p.opens("f", 5, 0), p.opens("f", 5)})
			}
			p.equal(who(), "[rwb  rw  r]")
			p.must(unix.Chmod(p.p("f"), 0o642))
			p.hasACL("f", accessACL, "u::6 u:70001:6 u:70002:0 g::0 g:70010:4 g:70012:2 m::4 o::2")
			p.equal(who(), "[r  r  w]")
			p.must(unix.Chmod(p.p("f"), 0o604))
			p.equal(who(), "[r r r  r]")
			p.must(unix.Removexattr(p.p("f"), accessACL))
			p.hasACL("f", accessACL, "")
			p.equal(p.perm("f"), uint32(0o604))
		}},
		{"acl/of three entries is a mode", func(p *posix) {
			p.file("f", "x")
			for _, text := range []string{"u::7 g::5 o::1", "u::6 u:5:4 g::4 m::4 o::4", "u::7 g::5 o::1"} {
				p.must(p.setACL("f", accessACL, text))
			}
			p.equal(p.perm("f"), uint32(0o751))
			p.hasACL("f", accessACL, "")
			p.must(unix.Removexattr(p.p("f"), defaultACL))
		}},
		{"acl/is inherited, whatever the umask", func(p *posix) {
			const inherited = "u::7 u:70001:7 g::5 m::7 o::1"
			p.mkdir("d", 0o755)
			p.mkdir("plain", 0o755)
			p.must(p.setACL("d", defaultACL, inherited))
			p.must(p.setACL("plain", defaultACL, "u::7 g::7 o::0"))
			p.umask(0o077, func() {
				p.mkdir("d/sub", 0o777)
				p.must(unix.Mkfifo(p.p("d/sub/q"), 0o660))
				p.must(unix.Symlink("q", p.p("d/sub/link")))
				for _, name := range []string{"d/f", "d/sub/f", "plain/f"} {
					p.open(name, unix.O_CREAT|unix.O_WRONLY, 0o666)
				}
				p.must(p.linkOpen(p.open("d", unix.O_TMPFILE|unix.O_WRONLY, 0o666), "d/unnamed"))
			})
			p.hasACL("d/sub", accessACL, inherited)
			p.hasACL("d/sub", defaultACL, inherited)
			for _, name := range []string{"d/f", "d/sub/f", "d/sub/q", "d/unnamed"} {
				p.hasACL(name, accessACL, "u::6 u:70001:7 g::5 m::6 o::0")
			}
			p.hasACL("plain/f", accessACL, "")
			p.equal([2]uint32{p.perm("plain/f"), p.perm("d/sub/link")}, [2]uint32{0o660, 0o777})
			p.equal(p.opens("d/sub/f", alice), "rwb")
			buf := make([]byte, 100)
			n, err := unix.Listxattr(p.p("d/sub"), buf)
			p.must(err)
			p.equal(fmt.Sprint(slices.Sorted(strings.SplitSeq(string(buf[:n]), "\x00"))), fmt.Sprint([]string{"", accessACL, defaultACL}))
		}},
		{"acl/errors, and setgid", func(p *posix) {
			const text = "u::7 u:5:4 g::5 m::5 o::0"
			p.file("f", "x")
			p.errno(p.setACL("f", defaultACL, text), unix.EACCES)
			p.errno(unix.Setxattr(p.p("f"), accessACL, aclOf(p, text)[:12], 0), unix.EINVAL)
			p.as(alice, nobody, nil, func() { p.errno(p.setACL("f", accessACL, text), unix.EPERM) })
			p.must(unix.Chown(p.p("f"), alice, team))
			p.must(unix.Chmod(p.p("f"), 0o2755))
			p.as(alice, nobody, nil, func() { p.must(p.setACL("f", accessACL, text)) })
			p.equal(p.perm("f"), uint32(0o750))
		}},
	}
}

// An ACL that another mount sets applies at once. A mount with noacl shows no ACLs, but the master
// still enforces them.
func TestACLsOfAnotherMount(t *testing.T) {
	suite.Long(t)
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	c, _ := mountOf(t, masters(t), "noacl")
	dir := filepath.Base(freshDir(t, a))
	on := func(mount string) *posix { return &posix{TB: t, dir: filepath.Join(mount, dir), mount: true} }
	setter, other, plain := on(a), on(b), on(c)
	must(t, os.Mkdir(setter.p("d"), 0o755))
	setter.file("d/f", "x")
	for i := range 40 {
		name, perm := []string{"d", "d/f"}[i/2%2], []string{"0", "5"}[i%2]
		must(t, setter.setACL(name, accessACL, "u::7 u:70001:"+perm+" g::5 m::5 o::5"))
		for range looks {
			for _, p := range []*posix{other, plain} {
				p.equal(p.opens("d/f", alice), []string{"", "r"}[i%2])
			}
		}
	}
	// The kernel of a mount without ACLs would allow these without a request.
	must(t, errors.Join(os.Mkdir(setter.p("d/sub"), 0o755), os.WriteFile(setter.p("run"), []byte("#!/bin/true\n"), 0o755)))
	setter.file("d/sub/f", "x")
	for _, name := range []string{"d", "run"} {
		must(t, setter.setACL(name, accessACL, "u::7 u:70001:0 g::5 m::5 o::5"))
	}
	for begun := time.Now(); time.Since(begun) < 1200*time.Millisecond; { // the kernel caches names after quietPeriod
		plain.content("d/sub/f", "x")
		plain.equal(plain.opens("d/sub/f", alice), "")
	}
	run := exec.Command(plain.p("run"))
	run.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: alice, Gid: alice}}
	if err := run.Run(); !errors.Is(err, unix.EACCES) {
		t.Errorf("a program that the ACL does not let her run: %v", err)
	}
	_, err := unix.Getxattr(plain.p("d"), accessACL, nil)
	plain.errno(err, unix.EOPNOTSUPP)
	plain.errno(plain.setACL("d", accessACL, "u::7 u:5:5 g::5 m::5 o::5"), unix.EOPNOTSUPP)
}
