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

// quietWindow is how long a quietLog holds back the repetitions of a message.
const quietWindow = time.Minute

// quietLog keeps a failed disk or a shortage, which fails every request, from flooding the log. It
// limits all lines while a local disk has failed, and always those that carry a shortage or any
// server's ErrDiskFailed. It logs each message once in a quietWindow, so that a new condition
// always appears. It demotes the rest to debug level; the message's next line reports their count.
type quietLog struct {
	hclog.Logger
	diskFailed func() bool // must not block or log

	mu       sync.Mutex
	messages map[string]quietMessage // guarded by mu; keyed by message and disk, so it stays small
}

// quietMessage is what a quietLog remembers of one message.
type quietMessage struct {
	loggedAt   time.Time
	suppressed int // lines since then
}

func newQuietLog(to hclog.Logger, diskFailed func() bool) *quietLog {
	return &quietLog{Logger: to, diskFailed: diskFailed, messages: map[string]quietMessage{}}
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
		switch suppressed, ok := q.admit(msg, args); {
		case !ok:
			level = hclog.Debug
		case suppressed > 0:
			args = append(slices.Clip(args), "suppressed", suppressed)
		}
	}
	q.Logger.Log(level, msg, args...)
}

// admit reports whether a line may be logged, and how many like it were suppressed before it.
func (q *quietLog) admit(msg string, args []any) (suppressed int, ok bool) {
	limited, key := q.diskFailed(), msg
	for i := 0; i+1 < len(args); i += 2 {
		if err, isErr := args[i+1].(error); isErr && (errors.Is(err, dfserr.ErrDiskFailed) || dfserr.IsShortage(err)) {
			limited = true
		}
		if args[i] == "disk" { // do not suppress the failure of a second disk
			key = fmt.Sprint(msg, args[i+1])
		}
	}
	if !limited {
		return 0, true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	m := q.messages[key]
	if time.Since(m.loggedAt) < quietWindow {
		m.suppressed++
		q.messages[key] = m
		return 0, false
	}
	q.messages[key] = quietMessage{loggedAt: time.Now()}
	return m.suppressed, true
}
