package reports

import (
	"context"

	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// recordMachine commits the machine of a server that has just registered, so that later leaders
// know it while the server is down. If that fails, the next registration commits it.
func (rc *Receiver) recordMachine(ctx context.Context, h cluster.Hello) {
	cmd := &dfsv1.ServerCommand{Server: uint64(h.Server), Addr: h.Addr, Rack: h.Rack, Class: h.Class}
	if now, _ := rc.Fleet.Lookup(h.Server); now.Machine != cluster.MachineOf(h.Addr) {
		cmd.Machine = now.Machine
	}
	known, err := rc.Records.Server(h.Server)
	if err == nil && rc.Level >= fsm.LevelMachines && known.GetMachine() != cmd.GetMachine() {
		_, err = rc.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Server{Server: cmd}})
	}
	if err != nil {
		rc.Log.Debug("cannot commit the machine of a chunkserver", "server", h.Server.String(), "error", err)
	}
}
