package rpc

import (
	"testing"
	"testing/fstest"
)

func TestLinkRate(t *testing.T) {
	interfaces := fstest.MapFS{"eth0/speed": {Data: []byte("1000\n")}, "veth0/speed": {Data: []byte("10000\n")}, "ens3/speed": {Data: []byte("-1\n")}}
	interfaces["tun0/speed"], interfaces["tun0/tun_flags"] = &fstest.MapFile{Data: []byte("10\n")}, &fstest.MapFile{}
	for busiest, want := range map[string]int64{"eth0 in": 125e6, "ens3 out": 0, "wg0 in": 0, "tun0 in": 0} {
		if got := busiestRate(interfaces, map[string]int64{"veth0 in": 1, busiest: 2}); got != want {
			t.Errorf("%s: %d bytes per second, want %d", busiest, got, want)
		}
	}
}
