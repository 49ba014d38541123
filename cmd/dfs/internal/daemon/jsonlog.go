package daemon

import (
	"fmt"
	"slices"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
)

// hexIDs wraps a JSON logger so that ids appear in hexadecimal, as in all other output, and can be
// searched for. The id types themselves encode as JSON numbers, which programs that use package
// client may have stored in files.
type hexIDs struct{ hclog.Logger }

// withHex returns the arguments of a log line with ids as text.
func withHex(args []any) []any {
	isID := func(a any) bool {
		switch a.(type) {
		case dfs.ClusterID, dfs.ServerID, dfs.ChunkID:
			return true
		}
		return false
	}
	if !slices.ContainsFunc(args, isID) {
		return args
	}
	args = slices.Clone(args)
	for i, a := range args {
		if isID(a) {
			args[i] = fmt.Sprint(a)
		}
	}
	return args
}

// The following methods implement hclog.Logger.

func (l hexIDs) Log(at hclog.Level, msg string, args ...any) { l.Logger.Log(at, msg, withHex(args)...) }

func (l hexIDs) Trace(msg string, args ...any) { l.Logger.Trace(msg, withHex(args)...) }

func (l hexIDs) Debug(msg string, args ...any) { l.Logger.Debug(msg, withHex(args)...) }

func (l hexIDs) Info(msg string, args ...any) { l.Logger.Info(msg, withHex(args)...) }

func (l hexIDs) Warn(msg string, args ...any) { l.Logger.Warn(msg, withHex(args)...) }

func (l hexIDs) Error(msg string, args ...any) { l.Logger.Error(msg, withHex(args)...) }

func (l hexIDs) With(args ...any) hclog.Logger       { return hexIDs{l.Logger.With(withHex(args)...)} }
func (l hexIDs) Named(name string) hclog.Logger      { return hexIDs{l.Logger.Named(name)} }
func (l hexIDs) ResetNamed(name string) hclog.Logger { return hexIDs{l.Logger.ResetNamed(name)} }
