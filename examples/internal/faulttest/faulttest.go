// Package faulttest is the fault test of the examples. 100 writers use an in-memory cluster of
// three masters, on virtual time. Some writers are killed, or are partitioned or frozen for longer
// than their sessions live, and the leader is replaced.
package faulttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/master"
	"dfs/testcluster"
)

// Writers is the number of concurrent writers.
const Writers = 100

// SessionTTL is how long a session survives without contact from its client.
const SessionTTL = 5 * time.Second

// Writer is one program, with its own client and simulated host.
type Writer struct {
	*client.Client
	ID int

	cluster *testcluster.Cluster
	kill    context.CancelFunc
	faults  *sync.WaitGroup
	once    sync.Once
	faulted bool
}

// InjectFault marks the point at which a fault does the most harm. On the first call, every tenth
// writer suffers one of three faults in rotation: it is killed, partitioned from the masters, or
// frozen. The call blocks only for a frozen writer.
func (w *Writer) InjectFault() {
	w.once.Do(func() {
		if w.faulted = w.ID%10 == 3; !w.faulted {
			return
		}
		net, host := w.cluster.Net, testcluster.ClientHost(1+w.ID)
		switch w.ID / 10 % 3 {
		case 0:
			net.Kill(host)
			w.kill()
		case 1:
			for _, m := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"} {
				net.Cut(host, m)
				w.faults.Go(func() {
					<-time.After(2 * SessionTTL)
					net.Heal(host, m)
				})
			}
		case 2:
			net.Pause(host)
			<-time.After(2 * SessionTTL)
			net.Resume(host)
		}
	})
}

// Run calls write concurrently for all writers, and then calls check. Only a writer that suffered a
// fault may fail.
func Run(t *testing.T, write func(context.Context, *Writer) error, check func(context.Context, *testing.T, *client.Client)) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		cluster, err := testcluster.Start(ctx, testcluster.Config{
			Dir: dir, MasterCount: 3, Chunkservers: 3, Master: func(c *master.Config) { c.SessionTTL = SessionTTL },
		})
		must(err)
		defer func() { must(cluster.Close()) }()
		checker, err := cluster.Client(ctx, "checker")
		must(err)
		defer func() { must(checker.Close()) }()
		var wg, faults sync.WaitGroup
		for id := range Writers {
			c, err := cluster.Client(ctx, fmt.Sprint("writer-", id))
			must(err)
			living, kill := context.WithCancel(ctx)
			w := &Writer{Client: c, ID: id, cluster: cluster, kill: kill, faults: &faults}
			wg.Go(func() {
				defer func() { _ = c.Shutdown(living) }() // the writer may have been killed
				<-time.After(rand.N(time.Second))
				if err := write(living, w); err != nil && !w.faulted {
					t.Errorf("writer %d: %v", id, err)
				}
			})
		}
		<-time.After(time.Second / 2)
		must(cluster.KillLeader(ctx))
		wg.Wait()
		faults.Wait()
		check(ctx, t, checker)
	})
}
