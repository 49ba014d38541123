package testcluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Tests that the SDK enforces the rules that the kernel enforces on a mount.

// TestReadersCannotPostdateAccess: a user who may only read a file cannot set its access time to
// the future, which would hide all later reads.
func TestReadersCannotPostdateAccess(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.WriteFile(t.Context(), "/f", []byte("x"), 0o644))
	info, err := g.root.Stat(t.Context(), "/f")
	g.must(err)
	_, m, session := g.raw("ws1")
	far := time.Now().AddDate(100, 0, 0)
	_, err = m.Accessed(t.Context(), &dfsv1.AccessedRequest{Session: session, Accesses: []*dfsv1.Access{{Inode: uint64(info.Sys().(*client.Attr).Inode), AtNs: far.UnixNano()}}})
	g.must(err)
	info, err = g.root.Stat(t.Context(), "/f")
	g.must(err)
	if at := info.Sys().(*client.Attr).Atime; at.After(time.Now().Add(time.Hour)) {
		t.Errorf("somebody who may read root's file has set its access time to %v", at)
	}
}

// TestWritesDropCapabilities: writing to a program takes away its capabilities, as on every Linux
// file system, also by the SDK.
func TestWritesDropCapabilities(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.WriteFile(t.Context(), "/tool", []byte("#!/bin/true\n"), 0o755))
	g.must(g.root.Chmod(t.Context(), "/tool", fs.ModeSetuid|0o777))
	info, err := g.root.Stat(t.Context(), "/tool")
	g.must(err)
	inode := info.Sys().(*client.Attr).Inode
	caps := []byte{1, 0, 0, 2, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0} // cap_setuid=ep
	g.must(g.root.Inodes().SetXattr(t.Context(), client.Caller{}, inode, "security.capability", caps, 0))
	asAnn := g.as("ws1", auth.AllButRoot(), ann, false)
	f, err := asAnn.OpenFile(t.Context(), "/tool", 1, 0)
	g.must(err)
	_, err = f.WriteAt([]byte("#!/bin/evil\n"), 0)
	g.must(err)
	g.must(f.Close())
	info, err = g.root.Stat(t.Context(), "/tool")
	g.must(err)
	if info.Mode()&fs.ModeSetuid != 0 {
		t.Errorf("the mode is still %v", info.Mode())
	}
	if v, err := g.root.Inodes().GetXattr(t.Context(), client.Caller{}, inode, "security.capability"); err == nil {
		t.Errorf("ann has written to the program, which still has capabilities: %x", v)
	}
}

// TestLinksToOthersFiles: a hard link to another user's file is refused without write permission,
// as the kernel refuses it on a mount (fs.protected_hardlinks).
func TestLinksToOthersFiles(t *testing.T) {
	g := newGuarded(t)
	asAnn, asBob := g.as("ann", auth.AllButRoot(), ann, false), g.as("bob", auth.AllButRoot(), bob, false)
	g.must(asAnn.WriteFile(t.Context(), "/secret", []byte("ann's"), 0o600))
	g.must(asBob.Mkdir(t.Context(), "/bob", 0o755))
	if err := asBob.Link(t.Context(), "/secret", "/bob/kept"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("bob gives a file of ann's that he may not even read a name in his directory: %v", err)
	}
	_ = g.root.Chown(t.Context(), "/bob/kept", int(bob.UID), int(bob.GID)) // as 'dfs chown -R bob /bob' does
	if got, err := asBob.ReadFile(t.Context(), "/secret"); err == nil {
		t.Errorf("after an administrator has given bob what is in his directory, he reads ann's file: %q", got)
	}
}

// TestRemoveAllStopsAtOthers: a recursive removal needs permission in every subdirectory, like 'rm
// -r' on a mount and 'hdfs dfs -rm -r'.
func TestRemoveAllStopsAtOthers(t *testing.T) {
	g := newGuarded(t)
	asAnn, asBob := g.as("ann", auth.AllButRoot(), ann, false), g.as("bob", auth.AllButRoot(), bob, false)
	g.must(asAnn.Mkdir(t.Context(), "/project", 0o777))
	g.must(asAnn.Chmod(t.Context(), "/project", 0o777))
	g.must(asBob.Mkdir(t.Context(), "/project/bob", 0o700))
	g.must(asBob.WriteFile(t.Context(), "/project/bob/thesis", []byte("three years"), 0o400))
	if err := asAnn.Remove(t.Context(), "/project/bob/thesis"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("ann removes the file by its name: %v", err)
	}
	if err := asAnn.RemoveAll(t.Context(), "/project/bob"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("ann removes the directory: %v", err)
	}
	if err := asAnn.RemoveAll(t.Context(), "/project"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("ann removes the directory above it: %v", err)
	}
	if _, err := asBob.ReadFile(t.Context(), "/project/bob/thesis"); err != nil {
		t.Errorf("bob's file in a directory that only he may open: %v", err)
	}
}

// TestLinksInStickyDirectories: when root writes a file in a sticky world-writable directory such
// as "/", it does not follow another user's symbolic link, as the kernel does not on a mount
// (fs.protected_symlinks).
func TestLinksInStickyDirectories(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.Chmod(t.Context(), "/", fs.ModeSticky|0o777)) // as 'dfs init' does
	g.must(g.root.Mkdir(t.Context(), "/closed", 0o700))
	g.must(g.root.WriteFile(t.Context(), "/closed/wages", []byte("of this year"), 0o600))
	asBob := g.as("bob", auth.AllButRoot(), bob, false)
	g.must(asBob.Symlink(t.Context(), "/closed/wages", "/report"))
	err := g.root.WriteFile(t.Context(), "/report", []byte("a report"), 0o644)
	if got, _ := g.root.ReadFile(t.Context(), "/closed/wages"); string(got) != "of this year" {
		t.Errorf("root has written /report (%v), and /closed/wages has %q: bob has led him there", err, got)
	}
}

// TestCapabilitiesOfMachines: a process's capabilities apply only to the users for whom its machine
// may act, and grant nothing on other machines.
func TestCapabilitiesOfMachines(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.Chmod(t.Context(), "/", 0o777))
	for name, owner := range map[string]client.Caller{"ann": ann, "bob": bob, "root": {}} {
		g.must(g.root.WriteFile(t.Context(), "/"+name, []byte("text"), 0o600))
		g.must(g.root.Chown(t.Context(), "/"+name, int(owner.UID), int(owner.GID)))
	}
	g.must(g.root.WriteFile(t.Context(), "/group", []byte("text"), 0o600))
	g.must(g.root.Chown(t.Context(), "/group", int(ann.UID), 0))
	type machine struct {
		name  string
		users auth.Users
	}
	others, only, all := machine{"others", auth.AllButRoot()}, machine{"only-ann", auth.Users{First: 1000, Last: 1000}}, machine{"all", auth.Users{}}
	for _, m := range []machine{others, only, all} {
		// Its root, as a mount names it, and a user with the same capabilities.
		for _, uid := range []uint32{0, 1234} {
			who := client.Caller{UID: uid, GID: uid, Capabilities: &client.Capabilities{Set: 1<<41 - 1, Users: client.AllIDs(), Groups: client.AllIDs()}}
			tree := g.as(fmt.Sprint(m.name, uid), m.users, client.Caller{}, true).Inodes()
			find := func(name string) dfs.InodeID {
				a, err := tree.Lookup(t.Context(), who, dfs.RootInode, []byte(name))
				g.must(err)
				return a.Inode
			}
			change := func(name string, c client.AttrChange) error {
				_, err := tree.SetAttr(t.Context(), who, find(name), c)
				return err
			}
			set := func(name string, value []byte) error {
				return tree.SetXattr(t.Context(), who, find(name), "security.capability", value, client.XattrSet)
			}
			open := func(name string) error {
				f, _, err := tree.OpenFile(t.Context(), who, find(name), true, true)
				if err == nil {
					_, err = f.WriteAt([]byte("new"), 0)
					err = errors.Join(err, f.Close())
				}
				return err
			}
			version2 := append([]byte{1, 0, 0, 2}, make([]byte, 16)...)
			version3 := func(uid uint32) []byte {
				return binary.LittleEndian.AppendUint32(append([]byte{1, 0, 0, 3}, make([]byte, 16)...), uid)
			}
			for _, c := range []struct {
				what string
				may  []machine
				do   func() error
			}{
				{"write ann's file", []machine{others, only, all}, func() error { return open("ann") }},
				{"write bob's file", []machine{others, all}, func() error { return open("bob") }},
				{"write root's file", []machine{all}, func() error { return open("root") }},
				{"give ann's file to bob", []machine{others, all}, func() error {
					return errors.Join(change("ann", client.AttrChange{UID: &bob.UID}), change("ann", client.AttrChange{UID: &ann.UID}))
				}},
				{"give ann's file to root", []machine{all}, func() error {
					return errors.Join(change("ann", client.AttrChange{UID: new(uint32)}), change("ann", client.AttrChange{UID: &ann.UID}))
				}},
				{"give ann's file to root's group", []machine{all}, func() error {
					return errors.Join(change("ann", client.AttrChange{GID: new(uint32)}), change("ann", client.AttrChange{GID: &ann.GID}))
				}},
				{"have a program work for root's group", []machine{all}, func() error {
					mode := uint32(0o2755)
					a, err := tree.SetAttr(t.Context(), who, find("group"), client.AttrChange{Mode: &mode})
					if err == nil && a.Mode&fs.ModeSetgid == 0 {
						err = fs.ErrPermission
					}
					return err
				}},
				{"give a program capabilities", []machine{all}, func() error { return set("ann", version2) }},
				{"give it those of root's namespaces", []machine{all}, func() error { return set("ann", version3(0)) }},
				{"give it those of ann's namespaces", []machine{others, only, all}, func() error { return set("ann", version3(ann.UID)) }},
				{"make a device", []machine{all}, func() error {
					name := []byte("null")
					_, err := tree.Make(t.Context(), who, dfs.RootInode, name, client.NewNode{Mode: 0o020666, Rdev: 0x103})
					if err == nil {
						err = tree.Remove(t.Context(), who, dfs.RootInode, name, false)
					}
					return err
				}},
			} {
				err := c.do()
				if may := slices.ContainsFunc(c.may, func(a machine) bool { return a.name == m.name }); may != (err == nil) || !may && !errors.Is(err, fs.ErrPermission) {
					t.Errorf("machine %q, user %d: %s: %v", m.name, uid, c.what, err)
				}
			}
		}
	}
}
