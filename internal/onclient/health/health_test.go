package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
)

// The lines are tested with the shell, which also has to know the commands.

func TestCommands(t *testing.T) {
	type cluster struct {
		client.ClusterReport
		masters []client.MasterInfo
	}
	today := time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)
	const restart, restartMaster = "systemctl restart dfs-chunkserver", "systemctl restart dfs-master"
	for name, c := range map[string]struct {
		change func(*cluster)
		status Status
		want   []string
	}{
		"in order":           {func(*cluster) {}, OK, nil},
		"dead":               {func(c *cluster) { c.Servers[1].State = "dead" }, Warning, []string{restart, "dfs admin forget s2:7410"}},
		"dead, and replaced": {func(c *cluster) { c.Servers[1].State, c.Servers[2].Addr = "dead", "s2:7410" }, Warning, []string{restart, "dfs admin forget 0000000000000002"}},
		"dead on loopback":   {func(c *cluster) { c.Servers[1].State, c.Servers[1].Addr = "dead", "[::1]:7411" }, Warning, []string{"dfs local status", "dfs admin forget '[::1]:7411'"}},
		"refused":            {func(c *cluster) { c.Servers[1].State, c.Servers[1].Refusal = "dead", "old" }, Warning, []string{"", restart, ""}},
		"drained":            {func(c *cluster) { c.Servers[1].State, c.Servers[1].Draining = "dead", true }, Warning, []string{"dfs admin forget s2:7410"}},
		"apart":              {func(c *cluster) { c.Apart = [][2]client.ServerID{{1, 3}} }, Warning, []string{"nc -zv s3 7410"}},
		"the worst first": {
			func(c *cluster) { c.Servers[0].ReadOnly, c.masters[1].Differs = true, true }, Critical, []string{restartMaster, "dfs admin rebalance --plan"},
		},
		"a master is away":   {func(c *cluster) { c.masters[2].Silent = -1 }, Warning, []string{restartMaster, "dfs admin token master"}},
		"a master is behind": {func(c *cluster) { c.masters[2].Behind = 1000 }, Warning, []string{"dfs admin masters"}},
		"two masters":        {func(c *cluster) { c.masters = c.masters[:2] }, Warning, []string{"dfs admin token master"}},
		"a local master is away": {
			func(c *cluster) { c.masters[2].Silent, c.masters[2].Addr = -1, "127.0.0.1:7402" }, Warning, []string{"dfs local status", "dfs admin token master"},
		},
		"a local master differs, and is full": {
			func(c *cluster) {
				c.masters[1] = client.MasterInfo{Addr: "127.0.0.1:7401", Votes: true, Differs: true, Full: true}
			}, Critical, []string{"dfs local status", "dfs local status"},
		},
		"a local master's backup is old": {
			func(c *cluster) {
				c.Leader, c.Backup = "127.0.0.1:7400", &client.BackupReport{Dir: "/b", Made: today.AddDate(0, 0, -1)}
			}, Warning,
			[]string{"dfs local status", "dfs admin backup dfs-2027-03-01.backup"},
		},
		"a certificate is due": {func(c *cluster) { c.Servers[0].CertificateEnds = today.AddDate(0, 0, 29) }, OK, nil},
		"a certificate ends":   {func(c *cluster) { c.Servers[0].CertificateEnds = today.AddDate(0, 0, 3) }, Warning, []string{"journalctl -u dfs-chunkserver -n 50"}},
		"too many open files":  {func(c *cluster) { c.Servers[0].ShortOfDescriptors = true }, Warning, []string{"", "systemctl restart dfs-chunkserver"}},
		"one has few inodes":   {func(c *cluster) { c.Servers[0].InodesPercent = 90 }, Warning, []string{"df -i"}},
		"one is nearly full":   {func(c *cluster) { c.Servers[0].Used, c.Servers[0].Free = 97, 3 }, Warning, []string{"dfs admin rebalance --plan", ""}},
		"all are filling up": {
			func(c *cluster) {
				c.Servers[0].Used, c.Servers[0].Free, c.Totals = 90, 10, client.FSStats{Used: 90, Free: 10}
			}, Warning, []string{"dfs du -h /", "dfs admin token chunkserver"},
		},
		"any group, within limits": {
			func(c *cluster) {
				c.AnyGroup = []client.Member{{Name: "ws", Users: client.Users{First: 5, Last: 9, ReadOnly: true, Path: "/a b", Gateway: true}}}
			}, Warning, []string{"dfs admin token client ws --uids 5-9 --read-only --path '/a b' --gateway"},
		},
		"a backup has failed": {
			func(c *cluster) { c.Backup = &client.BackupReport{Dir: "/my $backups", Failure: "no room"} }, Warning, []string{"df -h '/my $backups'", "dfs admin backup dfs-2027-03-01.backup"},
		},
	} {
		now := cluster{client.ClusterReport{RepairsCounted: true, MinReplicas: 2}, []client.MasterInfo{{Leads: true, Votes: true}, {Votes: true}, {Votes: true}}}
		for i, host := range strings.Fields("s1 s2 s3 s4") {
			now.Servers = append(now.Servers, client.ServerReport{Server: client.ServerID(i + 1), Addr: host + ":7410", State: "live"})
		}
		c.change(&now)
		v := Judge(&now.ClusterReport, now.masters, today)
		var got []string
		for _, p := range v.Problems {
			for _, step := range p.Advice {
				got = append(got, step.Command)
			}
		}
		if v.Status != c.status || !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, type %q; want %v, %q", name, v, got, c.status, c.want)
		}
	}
}

// Restarting the two masters that agree would only endanger the quorum.
func TestOneMasterHasDiverged(t *testing.T) {
	masters := []client.MasterInfo{{Leads: true, Votes: true}, {Votes: true}, {Votes: true, Addr: "m3:7400", Differs: true}}
	v := Judge(&client.ClusterReport{RepairsCounted: true}, masters, time.Now())
	if all := fmt.Sprint(v.Problems); !strings.Contains(all, "Restart only this master") || strings.Contains(all, "one at a time") {
		t.Errorf("%v: %+v", v.Status, v.Problems)
	}
}
