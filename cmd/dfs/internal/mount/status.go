package mount

import (
	"context"
	"encoding/json"
	"os"

	"dfs/fusefs"
	"dfs/internal/mountguard"
)

// mountStatus is the status that a mount reports through fusefs.Status. Mounts and commands of
// different releases exchange it, so fields may only be added.
type mountStatus struct {
	Pending string `json:"pending"` // write-back that the cluster does not have yet; empty if none
	Lost    int    `json:"lost"`    // the number of directories in which write-back changes were lost

	LostFiles int `json:"lost_files,omitempty"` // the number of closed files that were lost, with close=async or in a crash

	// These are zero for a mount without a guard.
	Guard   mountguard.Address `json:"guard,omitzero"`
	PID     int                `json:"pid,omitempty"` // of the worker
	Version string             `json:"version,omitempty"`
	Trouble string             `json:"trouble,omitempty"` // why it cannot serve now; empty if it can

	KernelLacks []string `json:"kernel_lacks,omitempty"`
}

// status implements fusefs.Options.Status.
func (a *ActiveMount) status(m *Args) []byte {
	var s mountStatus
	if c := a.c.Load(); c != nil {
		p := c.Inodes().Pending()
		s.Lost, s.LostFiles = p.Lost, p.LostFiles
		if !p.None() {
			s.Pending = p.String()
			s.Pending = s.Pending[:min(len(s.Pending), maxStatusText)]
		}
	}
	if w := m.Opts.Worker; w != nil {
		s.Guard, s.PID, s.Version, s.Trouble = w.Guard, os.Getpid(), m.version, "this mount is starting"
		if held := a.held.Load(); held != nil {
			s.Trouble, s.KernelLacks = "", held.KernelLacks()
			s.LostFiles += held.LostFiles()
			if why := a.trouble.Load(); why != nil {
				s.Trouble = (*why)[:min(len(*why), maxStatusText)]
			} else if err := held.Health(); err != nil {
				s.Trouble = err.Error()
			}
		}
	}
	b, err := json.Marshal(s)
	if err != nil {
		return nil
	}
	return b
}

// maxStatusText keeps the status within the size that fusefs.Status reads.
const maxStatusText = 1024

// statusAnswer is a mount's status, or why the mount has none.
type statusAnswer struct {
	mountStatus
	err error
}

// askStatus queries the mount on dir. It fails only if ctx ends.
func askStatus(ctx context.Context, dir string) (statusAnswer, error) {
	got := make(chan statusAnswer, 1)
	go func() { // the query blocks while the mount's process is stopped
		var a statusAnswer
		b, err := fusefs.Status(dir)
		if a.err = err; err == nil {
			a.err = json.Unmarshal(b, &a.mountStatus)
		}
		got <- a
	}()
	select {
	case a := <-got:
		return a, nil
	case <-ctx.Done():
		return statusAnswer{}, context.Cause(ctx)
	}
}
