package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"
)

// actAsLockHolder is the variable that makes the test binary one of lockHolders, by its name.
const actAsLockHolder = "TEST_ACT_AS_LOCK_HOLDER"

// lockHolder is a program that locks a file, and adds numbered records to it until its input ends.
type lockHolder struct {
	name     string // also the name of its file
	flags    int
	fcntl    bool // else flock
	fsync    bool
	truncate bool // each write is too long, and the program truncates the excess
}

var lockHolders = []lockHolder{
	{name: "flock-pwrite"},
	{name: "fcntl-pwrite", fcntl: true},
	{name: "flock-fsync", fsync: true},
	{name: "fcntl-osync", fcntl: true, flags: os.O_SYNC},
	{name: "flock-append", flags: os.O_APPEND},
	{name: "fcntl-ftruncate", fcntl: true, truncate: true},
}

func lockedRecord(n int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%09d\n", n), 100) }

// lock takes the program's kind of lock without waiting.
func (p lockHolder) lock(f *os.File) error {
	if p.fcntl {
		return syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK})
	}
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

func (p lockHolder) write(f *os.File, n int) (err error) {
	record := lockedRecord(n)
	off := int64(n * len(record))
	switch {
	case p.flags&os.O_APPEND != 0:
		_, err = f.Write(record)
	case p.truncate:
		_, err = f.WriteAt(slices.Concat(record, record, record), off)
		err = errors.Join(err, f.Truncate(off+int64(len(record))))
	default:
		_, err = f.WriteAt(record, off)
	}
	if err == nil && p.fsync {
		err = f.Sync()
	}
	return err
}

// runLockHolder runs the named program in a directory. It prints the number of each record.
func runLockHolder(name, dir string) error {
	p := lockHolders[slices.IndexFunc(lockHolders, func(p lockHolder) bool { return p.name == name })]
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|p.flags, 0o644)
	if err != nil {
		return err
	}
	var stop atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the input, too
		stop.Store(true)
	}()
	err = p.lock(f)
	for n := 0; err == nil && !stop.Load(); n++ {
		if err = p.write(f, n); err == nil {
			fmt.Println(n)
		}
		holdFault(20 * time.Millisecond)
	}
	return errors.Join(err, f.Close())
}

// start runs the program on a mount. Closing input stops it.
func (p lockHolder) start(l *workload) (input io.Closer) {
	t := l.mount.host.t
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	w := &worker{cmd: exec.CommandContext(t.Context(), self, l.mount.dir), outputFile: filepath.Join(l.local, p.name)}
	out, err := os.Create(w.outputFile)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close() // the program has its own descriptor
	w.cmd.Env, w.cmd.Stdout, w.cmd.Stderr = []string{actAsLockHolder + "=" + p.name}, out, out
	w.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if input, err = w.cmd.StdinPipe(); err == nil {
		err = w.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	l.all[p.name] = w
	return input
}

// TestLocksInAnOutage kills two masters of three for a minute, twice as long as a session lives,
// while six programs on two mounts write to files that they have locked. No call may fail, the
// locks stay, and each record is in its file once.
func TestLocksInAnOutage(t *testing.T) {
	suite.Soak(t)
	t.Parallel()
	c := newTrio(t, 1)
	c.spares[0].login(c.h2)
	loads := []*workload{newLabour(c.mount), newLabour(c.spares[0].mount())}
	c.h2.must("dfs admin masters lead " + c.h2.addr)
	var inputs []io.Closer
	for i, p := range lockHolders {
		inputs = append(inputs, p.start(loads[i/3]))
	}
	goOn := func() {
		for range 5 { // until the files are no longer inline
			for _, l := range loads {
				l.awaitProgress()
			}
		}
	}
	goOn()

	down := []*hostDaemon{c.h2.server("master"), c.h3.server("master")}
	for _, d := range down {
		_ = d.end(syscall.SIGKILL) // the error only reports the kill
	}
	holdFault(time.Minute)
	for _, d := range down {
		d.start()
	}
	goOn()

	elsewhere := func(i int) string { return filepath.Join(loads[1-i/3].mount.dir, lockHolders[i].name) }
	for i, p := range lockHolders {
		f, err := os.OpenFile(elsewhere(i), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.lock(f); !errors.Is(err, syscall.EAGAIN) {
			t.Errorf("%s: locking on the other mount gives %v, want EAGAIN", p.name, err)
		}
		if err := errors.Join(f.Close(), inputs[i].Close()); err != nil {
			t.Error(err)
		}
	}
	for _, l := range loads {
		l.stop()
	}
	var counts []string
	for i, p := range lockHolders {
		var want []byte
		records := len(loads[i/3].all[p.name].done())
		for n := range records {
			want = append(want, lockedRecord(n)...)
		}
		if got, err := os.ReadFile(elsewhere(i)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has written %d bytes, and its file has %d that differ: %v", p.name, len(want), len(got), err)
		}
		counts = append(counts, fmt.Sprint(p.name, " ", records))
	}
	t.Log("records: ", strings.Join(counts, ", "))
}
