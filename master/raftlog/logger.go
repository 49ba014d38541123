package raftlog

import (
	"github.com/hashicorp/go-hclog"
)

// libraryLogger is Raft's logger. While there is no quorum, Raft logs every round of every
// election, about ten lines a second. Those lines are for debugging; the master itself says once a
// minute what it waits for.
type libraryLogger struct{ hclog.Logger }

func (l libraryLogger) Info(msg string, args ...any)  { l.log(hclog.Info, msg, args) }
func (l libraryLogger) Warn(msg string, args ...any)  { l.log(hclog.Warn, msg, args) }
func (l libraryLogger) Error(msg string, args ...any) { l.log(hclog.Error, msg, args) }

func (l libraryLogger) log(level hclog.Level, msg string, args []any) {
	switch msg {
	case "entering candidate state",
		"Election timeout reached, restarting election",
		"failed to make requestVote RPC",
		"pre-vote campaign failed, waiting for election timeout",
		"rejecting pre-vote request since we have a leader",
		"rejecting pre-vote request since node is not in configuration",
		"failed to appendEntries to", // the transport gives up only when this node no longer leads
		"failed to heartbeat to",
		"failed to decode incoming command": // the transport has logged why it ended the connection
		level = hclog.Debug
	}
	l.Log(level, msg, args...)
}
