package chunkserver

import (
	"net"
	"testing"
	"time"

	"dfs/internal/bubble"
)

func TestBacklog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var b backlog
		one, two, asker := source{host: "one"}, source{host: "two"}, source{host: "asker"}
		expect := func(when string, want uint32) {
			t.Helper()
			if got := b.waiting(asker); got != want {
				t.Errorf("%s: %d machines wait, want %d", when, got, want)
			}
		}
		first, own := b.add(one), b.add(asker)
		expect("a reply has just been queued", 0)
		time.Sleep(congestedAfter)
		expect("it is still queued", 1)
		second := b.add(one)
		first()
		expect("the next reply has followed without a gap", 1)
		lost := b.add(two)
		expect("another machine has just joined", 2)
		second()
		own()
		expect("the first machine has its replies", 1)

		time.Sleep(backlogExpiry + time.Second)
		again := b.add(two)
		expect("a frozen machine has come back", 0)
		lost()
		time.Sleep(congestedAfter)
		expect("its old reply has left after all", 1)
		again()
		b.add(one) // gRPC never releases the replies of a closed connection
		reconnected := source{conn: &net.TCPAddr{Port: 2}, host: one.host}
		for range 2 * backlogExpiry / time.Second {
			time.Sleep(time.Second)
			b.add(reconnected)()
		}
		if expect("a connection was closed", 0); len(b.queues) > 0 {
			t.Errorf("%d machines are still remembered", len(b.queues))
		}
	})
}
