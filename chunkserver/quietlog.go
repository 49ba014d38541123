package chunkserver

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfserr"
)

// Limits of a quietLog. The last two lines of each window are reserved for errors.
const (
	quietWindow     = time.Minute
	quietLines      = 10
	quietOtherLines = 8
)

// quietLog keeps a failed disk, which fails every request for every replica, from flooding the log.
// It limits all lines while a local disk has failed, and always limits lines that carry
// ErrDiskFailed from any server. In each quietWindow it logs a message at most once, and at most
// quietLines lines. It demotes the rest to debug level; the message's next line reports their
// count.
type quietLog struct {
	hclog.Logger
	diskFailed func() bool // must not block or log

	mu       sync.Mutex
	recent   []time.Time              // guarded by mu; times of the last quietLines lines, newest last
	messages map[string]*quietMessage // guarded by mu; keyed by message and disk, so it stays small
}

// quietMessage is what a quietLog remembers of one message.
type quietMessage struct {
	loggedAt   time.Time
	suppressed int // lines since then
}

func newQuietLog(to hclog.Logger, diskFailed func() bool) *quietLog {
	return &quietLog{Logger: to, diskFailed: diskFailed, messages: map[string]*quietMessage{}}
}

// Info implements hclog.Logger.
func (q *quietLog) Info(msg string, args ...any) { q.Log(hclog.Info, msg, args...) }

// Warn implements hclog.Logger.
func (q *quietLog) Warn(msg string, args ...any) { q.Log(hclog.Warn, msg, args...) }

// Error implements hclog.Logger.
func (q *quietLog) Error(msg string, args ...any) { q.Log(hclog.Error, msg, args...) }

// Log implements hclog.Logger.
func (q *quietLog) Log(level hclog.Level, msg string, args ...any) {
	if level >= hclog.Info {
		switch suppressed, ok := q.admit(level, msg, args); {
		case !ok:
			level = hclog.Debug
		case suppressed > 0:
			args = append(slices.Clip(args), "suppressed", suppressed)
		}
	}
	q.Logger.Log(level, msg, args...)
}

// admit reports whether a line may be logged, and how many like it were suppressed before it.
func (q *quietLog) admit(level hclog.Level, msg string, args []any) (suppressed int, ok bool) {
	limited, key := q.diskFailed(), msg
	for i := 0; i+1 < len(args); i += 2 {
		if err, isErr := args[i+1].(error); isErr && errors.Is(err, dfserr.ErrDiskFailed) {
			limited = true
		}
		if args[i] == "disk" { // do not suppress the failure of a second disk
			key = fmt.Sprint(msg, args[i+1])
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	if limited {
		m := q.messages[key]
		if m == nil {
			m = &quietMessage{}
			q.messages[key] = m
		}
		most := quietOtherLines
		if level >= hclog.Error {
			most = quietLines
		}
		full := len(q.recent) >= most && now.Sub(q.recent[len(q.recent)-most]) < quietWindow
		if full || now.Sub(m.loggedAt) < quietWindow {
			m.suppressed++
			return 0, false
		}
		suppressed, *m = m.suppressed, quietMessage{loggedAt: now}
	}
	q.recent = append(q.recent[max(0, len(q.recent)+1-quietLines):], now)
	return suppressed, true
}
