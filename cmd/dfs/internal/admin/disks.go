package admin

import (
	"cmp"
	"context"
	"fmt"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/health"
)

// This file implements `dfs admin disks`.

func disksVerb() *shell.Verb {
	return &shell.Verb{
		Name: "disks", Parent: "admin", Short: "List the disks of all servers, with their state, space and encryption",
		Long: `Each line is a directory of a server. It holds chunks, metadata, backups, the audit-log or keys. The servers find out the device and its encryption when they start.
A disk with chunks is ok, slow, failed, hung, missing (not mounted or not unlocked), inaccessible (its chunkserver may not write there) or unencrypted (although require_encryption is on). The state is unknown while its server does not answer. The reason for each fault follows the table.
The encryption is luks, fscrypt, declared (in encrypted_dirs), plain or unknown.`,
		Max: shell.NoLimit, PrintsJSON: true, ForAnyUser: true, Run: runDisks,
	}
}

// diskLine is a line of `dfs admin disks`.
type diskLine struct {
	Machine    string            `json:"machine"`
	Role       string            `json:"role"`
	Server     string            `json:"server"`
	Address    string            `json:"address"`
	Directory  string            `json:"directory"`
	Holds      string            `json:"holds"`
	Device     string            `json:"device"`
	State      string            `json:"state"`
	Error      string            `json:"error"`
	Encryption client.Encryption `json:"encryption"`
	Encrypted  bool              `json:"encrypted"`
	Capacity   *int64            `json:"capacity_bytes,omitempty"` // Only disks with chunks or metadata have sizes.
	Used       *int64            `json:"used_bytes,omitempty"`
	Free       *int64            `json:"free_bytes,omitempty"`
}

func runDisks(ctx context.Context, sh *shell.Shell, args []string) error {
	r, err := reportByAddress(ctx, sh, args)
	if err != nil {
		return err
	}
	masters, err := sh.FS.Cluster.Masters(ctx)
	if err != nil {
		return err
	}
	var lines []diskLine
	for _, s := range r.Servers {
		lines = append(lines, chunkserverDisks(r, s)...)
	}
	for _, m := range masters {
		lines = append(lines, masterDisks(m)...)
	}
	if !sh.JSON {
		printDisks(sh, lines)
		return nil
	}
	for _, line := range lines {
		sh.PrintJSON(line)
	}
	return nil
}

func chunkserverDisks(r *client.ClusterReport, s client.ServerReport) (lines []diskLine) {
	server := diskLine{Machine: cli.HostOf(s.Addr), Role: "chunkserver", Server: s.Server.String(), Address: s.Addr, State: "unknown"}
	if len(r.Disks[s.Server]) == 0 { // It has not reported to this leader.
		return []diskLine{server.at("", "chunks", client.Volume{})}
	}
	for _, d := range r.Disks[s.Server] {
		line := server.at(d.Dir, "chunks", d.Volume)
		line.State, line.Error = health.DiskState(r, s, d), d.Error
		line.Capacity, line.Used, line.Free = &d.Capacity, &d.Used, &d.Free
		lines = append(lines, line)
	}
	if s.State == "live" {
		server.State = "ok"
	}
	return append(lines, server.atEach(r.Directories[s.Server])...)
}

func masterDisks(m client.MasterInfo) []diskLine {
	server := diskLine{Machine: cli.HostOf(m.Addr), Role: "master", Server: m.ID, Address: m.Addr, State: "unknown"}
	if len(m.Directories) == 0 {
		return []diskLine{server.at("", "metadata", client.Volume{})}
	}
	if !health.MasterAway(m) {
		server.State = "ok"
	}
	return server.atEach(m.Directories)
}

// at returns a server's line for one of its directories.
func (l diskLine) at(dir, holds string, v client.Volume) diskLine {
	l.Directory, l.Holds, l.Device = dir, holds, v.Device
	l.Encryption, l.Encrypted = cmp.Or(v.Encryption, "unknown"), v.Encryption.Encrypted()
	return l
}

func (l diskLine) atEach(dirs []client.Directory) (lines []diskLine) {
	for _, d := range dirs {
		line := l.at(d.Path, string(d.Use), d.Volume)
		if d.Capacity > 0 {
			line.Capacity, line.Used, line.Free = &d.Capacity, new(d.Capacity-d.Free), &d.Free
		}
		if d.Device == "" { // It was absent or hung when the server started.
			line.State = "unknown"
		}
		lines = append(lines, line)
	}
	return lines
}

func printDisks(sh *shell.Shell, lines []diskLine) {
	t := cli.Table{Right: []bool{5: true, 6: true, 7: true}}
	t.Add("Server", "Directory", "Holds", "Device", "State", "Size", "Used", "Free", "Encryption")
	text := func(s string) string { return cli.Printable(cmp.Or(s, "-")) }
	for _, l := range lines {
		size, used, free := "-", "-", "-"
		if l.Capacity != nil && *l.Capacity > 0 {
			size, used, free = cli.HumanSize(*l.Capacity), cli.HumanSize(*l.Used), cli.HumanSize(*l.Free)
		}
		t.Add(text(l.Address), text(l.Directory), text(l.Holds), text(l.Device), text(l.State), size, used, free, text(string(l.Encryption)))
	}
	t.Print(sh.Out)
	for _, l := range lines {
		if l.Error != "" {
			fmt.Fprintf(sh.Out, "\n%s: %s\n", text(l.Address), text(l.Error))
		}
	}
}
