package failslow

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
	"dfs/testcluster"
)

// The masters' hosts. The first one leads at the start.
const master1, master2, master3 = "127.0.0.1", "127.0.0.2", "127.0.0.3"

// mkdirs creates one directory after another, with a pause that saves CPU time.
func (c *cluster) mkdirs(pause time.Duration) work {
	return func(cl *client.Client, id int) func(int) error {
		return func(n int) error {
			time.Sleep(pause)
			return cl.Mkdir(c.ctx, fmt.Sprintf("/dir-%d-%d", id, n), 0o755)
		}
	}
}

// onMasters returns a hardware.adjust that changes each master's configuration.
func onMasters(change func(*master.Config)) func(*testcluster.Config) {
	return func(cfg *testcluster.Config) {
		usual := cfg.Master
		cfg.Master = func(m *master.Config) { usual(m); change(m) }
	}
}

// toChunkservers changes the links between a host and all chunkservers.
func (c *cluster) toChunkservers(change func(a, b string), host string) {
	for i := range c.disks {
		change(host, testcluster.ChunkserverHost(i))
	}
}

// delayMaster delays the packets that a master sends to other machines.
func (c *cluster) delayMaster(host string, d time.Duration) {
	delay := func(from, to string) {
		if from != to {
			c.Net.SetDelay(from, to, d)
		}
	}
	c.toChunkservers(delay, host)
	for other := range c.logs {
		delay(host, other)
	}
	for i := range c.clients {
		delay(host, testcluster.ClientHost(i))
	}
}

// leads expects that a master leads throughout a span.
func (c *cluster) leads(host string, span time.Duration) {
	c.t.Helper()
	for end := time.Now().Add(span); time.Now().Before(end); time.Sleep(2 * time.Second) {
		if now := c.leader(); now != host {
			c.t.Fatalf("%s leads, want %s", now, host)
		}
	}
}

// impaired expects that health names exactly these masters, with the given evidence.
func (c *cluster) impaired(evidence string, hosts ...string) {
	c.t.Helper()
	v, text := c.health(), ""
	for _, p := range v.Problems {
		text += p.Text + "\n"
	}
	ok := v.Extent("masters-impaired") == int64(len(hosts))
	for _, host := range hosts {
		ok = ok && strings.Contains(text, host+":7400 is slow or cut off: "+evidence)
	}
	if !ok {
		c.t.Errorf("want %q for %v, but health says:\n%s", evidence, hosts, text)
	}
}

func TestLeaderCutOff(t *testing.T) {
	// Sessions must survive although the handover takes longer than their lifetime.
	short := onMasters(func(m *master.Config) { m.SessionTTL = 18 * time.Second })
	for name, fault := range map[string]func(*cluster){
		"from the chunkservers": func(c *cluster) { c.toChunkservers(c.Net.Cut, master1) },
		"by a firewall":         func(c *cluster) { c.Net.Block(master1+":7400", true) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, hardware{servers: 3, linkRate: 1e6 / 8, adjust: short}, func(c *cluster) {
				c.start(1, c.newFiles(16*dfs.KiB)).keeps(0.8, func() { fault(c) })
				c.impaired("0 of 3 chunkservers reach it", master1)
			})
		})
	}
}

// statefulFirewall can keep a host from opening new connections to the first master.
type statefulFirewall struct {
	rpc.Network
	closed *atomic.Bool
}

func (f statefulFirewall) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if f.closed.Load() && hostOf(addr) == master1 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return f.Network.Dial(ctx, addr)
}

func TestLeaderAcceptsNoNewConnections(t *testing.T) {
	var closed atomic.Bool
	firewall := onChunkservers(func(s *chunkserver.Config) { s.Network = statefulFirewall{s.Network, &closed} })
	run(t, hardware{servers: 3, adjust: firewall}, func(c *cluster) {
		c.leads(master1, 10*time.Second)
		closed.Store(true)
		time.Sleep(time.Minute)
		if c.impaired("0 of 3 chunkservers reach it", master1); c.leader() == master1 {
			t.Error("the leader has not handed over")
		}
	})
}

func TestLeaderSlow(t *testing.T) {
	for evidence, fault := range map[string]func(*cluster){
		"its log syncs":   func(c *cluster) { c.slowLog(master1, 100) },
		"its round trips": func(c *cluster) { c.delayMaster(master1, 100*time.Millisecond) },
	} {
		t.Run(evidence, func(t *testing.T) {
			run(t, hardware{servers: 3}, func(c *cluster) {
				c.start(1, c.mkdirs(100*time.Millisecond)).keeps(0.8, func() { fault(c) })
				c.impaired(evidence, master1)
			})
		})
	}
}

// The delay also holds for what the leader sends to its own machine.
func TestLeaderSendsEverythingLate(t *testing.T) {
	suite.Later(t)
	run(t, hardware{servers: 1}, func(c *cluster) {
		c.start(1, c.mkdirs(0)).keeps(0.8, func() {
			c.delayMaster(master1, 100*time.Millisecond)
			c.Net.SetDelay(master1, master1, 100*time.Millisecond)
		})
		c.impaired("its round trips", master1)
	})
}

func TestLeaderUnreachableForAClient(t *testing.T) {
	run(t, hardware{servers: 1}, func(c *cluster) {
		cl, host := c.dial()
		c.Net.Cut(host, master1)
		err := cl.Mkdir(c.ctx, "/dir", 0o755)
		if !strings.Contains(fmt.Sprint(err), "cannot reach the leader "+master1) {
			t.Errorf("the client's error is: %v", err)
		}
		c.impaired("the client at "+host+" cannot reach it", master1)
		c.Net.Heal(host, master1)
		c.leads(master1, 70*time.Second)
		c.impaired("")
	})
}

func TestLeaderStaysInHealthyCluster(t *testing.T) {
	run(t, hardware{servers: 3}, func(c *cluster) {
		calm := func(while string) {
			t.Log(while)
			c.leads(master1, 35*time.Second)
			c.impaired("")
		}
		calm("idle")
		for host := range c.logs {
			c.slowLog(host, 10)
			c.delayMaster(host, 30*time.Millisecond)
		}
		l := c.start(4, c.mkdirs(0))
		calm("evenly overloaded")
		l.stop()
		for i := range c.disks {
			check(t, c.KillChunkserver(c.ctx, i))
		}
		calm("without chunkservers")
		for i := range c.disks {
			check(t, c.StartChunkserver(c.ctx, i))
		}
		calm("after their restart")
	})
}

// Masters of the previous release answer neither Survey nor Ping.
func TestLeaderStaysAmongOldMasters(t *testing.T) {
	old := func(cfg *testcluster.Config) {
		cfg.Faults = func(_ context.Context, addr, method string) rpc.Fault {
			return rpc.Fault{DropRequest: strings.HasSuffix(method, "/Survey") || strings.HasSuffix(method, "/Ping") && hostOf(addr) != master2}
		}
	}
	run(t, hardware{servers: 3, adjust: old}, func(c *cluster) {
		c.leads(master1, 35*time.Second)
		c.impaired("")
	})
}

func TestLeaderDoesNotFlap(t *testing.T) {
	run(t, hardware{servers: 1}, func(c *cluster) {
		c.start(1, c.mkdirs(time.Second))
		t.Log("a fault comes and goes")
		for _, slowdown := range []int{20, 1, 20, 1, 20, 1} {
			c.slowLog(master1, slowdown)
			c.leads(master1, 8*time.Second)
		}
		t.Log("two masters are slow, so that every quorum is")
		c.slowLog(master1, 50)
		c.slowLog(master2, 50)
		c.leads(master1, 30*time.Second)
		c.impaired("its log syncs", master1, master2)
		c.slowLog(master2, 1)
		time.Sleep(30 * time.Second)
		next := c.leader()
		if next == master1 {
			t.Fatal("the only slow master still leads")
		}
		t.Log("the fault follows the leadership")
		c.slowLog(master1, 1)
		c.slowLog(next, 20)
		c.leads(next, 40*time.Second)
		c.impaired("its log syncs", next)
	})
}

func TestLeaderChosenByOperator(t *testing.T) {
	run(t, hardware{servers: 1}, func(c *cluster) {
		c.delayMaster(master2, 80*time.Millisecond)
		c.leads(master1, 25*time.Second)
		check(t, c.admin.Admin().TransferLeadership(c.ctx, master2))
		c.leads(master2, 30*time.Second)
		c.toChunkservers(c.Net.Cut, master2)
		time.Sleep(40 * time.Second)
		if c.leader() == master2 {
			t.Error("a leader that is cut off stays")
		}
	})
}

// A full master and one that is cut off must not pass the leadership back and forth.
func TestLeaderWithFullDisk(t *testing.T) {
	var full atomic.Bool
	disks := onMasters(func(m *master.Config) {
		m.DiskUsage = func() (int64, int64, error) {
			if full.Load() && hostOf(m.Listen) != master2 {
				return 1 << 40, 100 * dfs.MiB, nil
			}
			return 1 << 40, 1 << 40, nil
		}
	})
	run(t, hardware{servers: 1, adjust: disks}, func(c *cluster) {
		c.toChunkservers(c.Net.Cut, master2)
		c.leads(master1, 35*time.Second)
		c.impaired("0 of 1", master2)
		full.Store(true)
		time.Sleep(5 * time.Second)
		if c.leader() == master2 {
			t.Fatal("a master that is cut off has got the leadership")
		}
		c.toChunkservers(c.Net.Heal, master2)
		time.Sleep(30 * time.Second)
		c.toChunkservers(c.Net.Cut, master2)
		c.leads(master2, 40*time.Second)
	})
}
