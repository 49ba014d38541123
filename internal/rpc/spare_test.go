package rpc

import (
	"math"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestListenerSparesDescriptors(t *testing.T) {
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	limits := []int{4, 4, math.MaxInt32} // at the arrival of each connection
	var last net.Conn
	for range limits {
		if last, err = net.Dial("tcp", plain.Addr().String()); err != nil {
			t.Fatal(err)
		}
		defer last.Close()
	}
	var log strings.Builder
	lis := &sparingListener{Listener: plain, log: hclog.New(&hclog.LoggerOptions{Output: &log}), limit: func() (limit int) {
		limit, limits = limits[0], limits[1:]
		return limit
	}}
	conn, err := lis.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if conn.RemoteAddr().String() != last.LocalAddr().String() || strings.Count(log.String(), "too many open files") != 1 {
		t.Errorf("%d connections are left, and the log has %q", len(limits), &log)
	}
}
