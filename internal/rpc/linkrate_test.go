package rpc

import (
	"net"
	"testing"
	"testing/fstest"
	"time"
)

func TestLinkRate(t *testing.T) {
	interfaces := fstest.MapFS{"eth0/speed": {Data: []byte("1000\n")}, "ens3/speed": {Data: []byte("-1\n")}}
	interfaces["tun0/speed"], interfaces["tun0/tun_flags"] = &fstest.MapFile{Data: []byte("10\n")}, &fstest.MapFile{}
	for name, want := range map[string]int64{"eth0": 125e6, "ens3": 0, "wg0": 0, "tun0": 0, "": 0} {
		if got := linkOf(interfaces, name).rate; got != want {
			t.Errorf("%s: %d bytes per second, want %d", name, got, want)
		}
	}
}

func TestOtherInterfacesDoNotLimit(t *testing.T) {
	if name := interfaceWith([]net.IP{net.IPv4(127, 0, 0, 1), net.IPv4zero}); name != "" {
		t.Errorf("a local address has the interface %s", name)
	}
}

func TestExceededSpeedIsIgnored(t *testing.T) {
	var r LinkRater
	for i, step := range []struct{ speed, sent, want int64 }{
		{100, 1e9, 100}, // What came before the first look says nothing.
		{100, 1e9 + 1000, 100},
		{100, 1e9 + 3000, 0},
		{100, 1e9 + 3000, 0},
		{1000, 1e9 + 4000, 1000}, // The link has been negotiated again.
	} {
		carried := map[string]int64{"br0 out": step.sent, "eth0 out": int64(i) * 1e9}
		if got := r.credible(link{"br0", step.speed}, carried, time.Unix(int64(10*i), 0)); got != step.want {
			t.Errorf("step %d: the speed is %d, want %d", i, got, step.want)
		}
	}
}
