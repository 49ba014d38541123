package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The tests of restarts keep their files open in a scripted program. If the test's own process had
// them, each command that it starts would flush them, or wait for a mount that does not answer.

// actAsScriptedProgram makes the test binary run runScriptedProgram.
const actAsScriptedProgram = "DFS_TEST_ACT_AS_SCRIPTED_PROGRAM"

// scriptedBytes is the size of the program's files, which is too large for an inode.
const scriptedBytes = 100_000

// runScriptedProgram carries out one order from each line of its input. It answers with a line that
// has the result, "ok", or the name of an errno.
func runScriptedProgram() {
	unix.Umask(0)
	files := scriptedFiles{}
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		words := append(strings.Fields(orders.Text()), "", "")
		result, err := files.do(words[0], words[1], words[2])
		if errno, ok := errors.AsType[unix.Errno](err); ok {
			result = unix.ErrnoName(errno)
		} else if err != nil {
			result = err.Error()
		} else if result == "" {
			result = "ok"
		}
		fmt.Println(result)
	}
}

// scriptedFiles has the program's open files, by the names with which it has opened them.
type scriptedFiles map[string]*scriptedFile

type scriptedFile struct {
	fd      int
	mapping []byte
	listed  []string
}

func entryName(i int) string { return fmt.Sprintf("an-entry-with-a-rather-long-name-%06d", i) }

// do carries out an order that names a path.
func (files scriptedFiles) do(verb, name, arg string) (string, error) {
	switch verb {
	case "cd":
		return "", unix.Chdir(name)
	case "mkdir":
		return "", unix.Mkdir(name, 0o777)
	case "protect":
		return "", unix.Chmod(name, 0o444)
	case "unlink":
		return "", unix.Unlink(name)
	case "rename":
		return "", unix.Rename(name, arg)
	case "put":
		return "", os.WriteFile(name, bytes.Repeat([]byte(arg), scriptedBytes), 0o666)
	case "cat":
		return readLetterAt(unix.AT_FDCWD, name)
	case "fill", "stat": // so many entries of a directory
		n, err := strconv.Atoi(arg)
		for i := 0; i < n && err == nil; i++ {
			if path := name + "/" + entryName(i); verb == "fill" {
				err = unix.Mknod(path, unix.S_IFREG|0o666, 0)
			} else {
				err = unix.Stat(path, &unix.Stat_t{})
			}
		}
		return "", err
	case "open":
		path, flags := name, map[string]int{"": unix.O_RDWR | unix.O_CREAT, "readonly": unix.O_RDONLY, "direct": unix.O_DIRECT}[arg]
		if arg == "unnamed" {
			path, flags = ".", unix.O_RDWR|unix.O_TMPFILE
		}
		fd, err := unix.Open(path, flags, 0o666)
		files[name] = &scriptedFile{fd: fd}
		return "", err
	}
	return files[name].do(verb, arg)
}

// do carries out an order that names an open file.
func (f *scriptedFile) do(verb, arg string) (result string, err error) {
	switch verb {
	case "write":
		_, err = unix.Pwrite(f.fd, bytes.Repeat([]byte(arg), scriptedBytes), 0)
	case "read":
		return readLetter(f.fd)
	case "below":
		return readLetterAt(f.fd, arg)
	case "sync":
		err = unix.Fsync(f.fd)
	case "close":
		err = unix.Close(f.fd)
	case "link":
		err = unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", f.fd), unix.AT_FDCWD, arg, unix.AT_SYMLINK_FOLLOW)
	case "map":
		f.mapping, err = unix.Mmap(f.fd, 0, scriptedBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	case "store":
		copy(f.mapping, bytes.Repeat([]byte(arg), scriptedBytes))
	case "load":
		result = letterOf(f.mapping)
	case "flock":
		err = unix.Flock(f.fd, unix.LOCK_EX|map[string]int{"now": unix.LOCK_NB}[arg])
	case "lockf":
		err = unix.FcntlFlock(uintptr(f.fd), map[string]int{"": unix.F_SETLKW, "now": unix.F_SETLK}[arg], &unix.Flock_t{Type: unix.F_WRLCK, Len: 10})
	case "rewind": // and read the first names
		f.listed = nil
		if _, err = unix.Seek(f.fd, 0, io.SeekStart); err == nil {
			_, err = f.list()
		}
	case "count": // the rest of the names
		for more := true; more && err == nil; {
			more, err = f.list()
		}
		result = fmt.Sprintf("%d names, %d different", len(f.listed), len(slices.Compact(slices.Sorted(slices.Values(f.listed)))))
	default:
		err = fmt.Errorf("unknown order %q", verb)
	}
	return result, err
}

// list reads a few names of a directory.
func (f *scriptedFile) list() (more bool, err error) {
	entries := make([]byte, 512)
	n, err := unix.Getdents(f.fd, entries)
	_, _, f.listed = unix.ParseDirent(entries[:max(n, 0)], -1, f.listed)
	return n > 0, err
}

func readLetterAt(dir int, name string) (string, error) {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY, 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	return readLetter(fd)
}

// readLetter reads a file from the mount instead of the page cache.
func readLetter(fd int) (string, error) {
	if err := unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED); err != nil {
		return "", err
	}
	data := make([]byte, 2*scriptedBytes)
	n, err := unix.Pread(fd, data, 0)
	return letterOf(data[:max(n, 0)]), err
}

// letterOf returns the letter with which the program has filled a file.
func letterOf(data []byte) string {
	if len(data) != scriptedBytes || bytes.Count(data, data[:1]) != scriptedBytes {
		return fmt.Sprintf("%d bytes that begin with %.8q", len(data), data)
	}
	return string(data[:1])
}

// scriptedProgram is the test's side of runScriptedProgram.
type scriptedProgram struct {
	t       *testing.T
	orders  io.WriteCloser
	answers chan string
	last    string // the last order
}

// script starts a scripted program in a directory. enter is a command that runs its arguments, such
// as setpriv.
func (c *restartCluster) script(t *testing.T, dir string, enter ...string) *scriptedProgram {
	t.Helper()
	cmd := commandOf(slices.Concat(enter, []string{c.self}), []string{actAsScriptedProgram + "=1", "PATH=" + os.Getenv("PATH")})
	p := &scriptedProgram{t: t, orders: must(cmd.StdinPipe()), answers: make(chan string, 1)}
	answers := bufio.NewScanner(must(cmd.StdoutPipe()))
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		for answers.Scan() {
			p.answers <- answers.Text()
		}
		close(p.answers)
		_ = cmd.Wait() // It ends by a kill.
	}()
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // It may have ended.
	p.ok("cd " + dir)
	return p
}

// begin gives an order without waiting for its answer.
func (p *scriptedProgram) begin(order string) {
	p.last = order
	fmt.Fprintln(p.orders, order)
}

// answer waits for the answer to the last order.
func (p *scriptedProgram) answer() string {
	p.t.Helper()
	select {
	case got := <-p.answers:
		return got
	case <-time.After(eventuallyTimeout):
		p.t.Fatalf("%s: the program hangs", p.last)
		return ""
	}
}

// gets checks the answer to the last order.
func (p *scriptedProgram) gets(want string) {
	p.t.Helper()
	if got := p.answer(); got != want {
		p.t.Fatalf("%s: %s, want %s", p.last, got, want)
	}
}

// waits checks that the last order has not returned.
func (p *scriptedProgram) waits() {
	p.t.Helper()
	if len(p.answers) > 0 {
		p.t.Fatalf("%s: %s, but it should still wait", p.last, p.answer())
	}
}

// want gives orders, each of which must have the same answer.
func (p *scriptedProgram) want(answer string, orders ...string) {
	p.t.Helper()
	for _, order := range orders {
		p.begin(order)
		p.gets(answer)
	}
}

func (p *scriptedProgram) ok(orders ...string) {
	p.t.Helper()
	p.want("ok", orders...)
}
