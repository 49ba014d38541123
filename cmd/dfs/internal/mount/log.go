package mount

import (
	"context"
	"io"
	"log/syslog"
	"os"
	"os/signal"
	"sync"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/internal/async"
	"dfs/internal/quietlog"
)

// backgroundLog opens the log of a background mount, for the rest of the process's life.
func backgroundLog(path string) (io.Writer, error) {
	if path == "" {
		return systemLog(), nil
	}
	file, err := os.OpenFile(path, logFlags, logMode)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return file, err
	}
	// Release 0.8.0 has let all users read it. A group, such as adm, keeps its access.
	_ = file.Chmod(info.Mode() &^ 0o007) // Another user's file keeps the mode that they have chosen.
	return &logFile{file, followLinks(path)}, nil
}

const (
	logFlags = os.O_WRONLY | os.O_CREATE | os.O_APPEND
	logMode  = 0o600 // The log names the files of all users.
)

// logFile opens its path again for each write, so both of a mount's processes follow a rotation
// without being told. If that fails, it writes to the file that it had.
type logFile struct {
	file *os.File
	path string // absolute
}

func (l *logFile) Fd() uintptr { return l.file.Fd() }

func (l *logFile) Write(p []byte) (int, error) {
	if fd, err := unix.Open(l.path, logFlags|unix.O_CLOEXEC|unix.O_NOFOLLOW, logMode); err == nil {
		_ = unix.Dup3(fd, int(l.Fd()), unix.O_CLOEXEC)
		unix.Close(fd)
	}
	return l.file.Write(p)
}

// logHangups makes SIGHUP write a line, and thus reopen the log, instead of ending the command.
func logHangups(log hclog.Logger) (stop func()) {
	hangups := make(chan os.Signal, 1)
	signal.Ignore(unix.SIGHUP) // removes the command's handler
	signal.Notify(hangups, unix.SIGHUP)
	go func() {
		for range hangups {
			log.Warn("the mount has received SIGHUP, and has reopened its log")
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
	}
}

// systemLog returns syslog, where a background mount logs if it has no log file: after umount(8)
// has returned, the mount has no other way to report anything. Without syslog the messages are
// discarded.
func systemLog() io.Writer {
	w, err := syslog.New(syslog.LOG_DAEMON|syslog.LOG_WARNING, "dfs-mount")
	if err != nil {
		return io.Discard
	}
	return w
}

// repeatedLines is how often a mount logs one warning in a minute. Each may name another file.
const repeatedLines = 10

// countRepetitions returns a logger that replaces further warnings by their count, once a minute
// and when stop is called. It logs every error, because those name the files that have lost data.
func countRepetitions(to hclog.Logger) (_ hclog.Logger, stop func()) {
	log := quietlog.New(to, repeatedLines, func(level hclog.Level, msg string, _ []any) string {
		if level != hclog.Warn {
			return ""
		}
		return msg
	})
	ctx, cancel := context.WithCancel(context.Background())
	var flusher sync.WaitGroup
	flusher.Go(func() {
		for async.Sleep(ctx, quietlog.Window) == nil {
			log.Flush()
		}
	})
	return log, func() {
		cancel()
		flusher.Wait()
		log.Flush()
	}
}
