package main

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// TestOnlyIPv6 runs three masters, a mount and a gateway on a network without IPv4. The gateway's
// machine uses host names that only its system resolver knows.
func TestOnlyIPv6(t *testing.T) {
	suite.Later(t)
	suite.Need(t, "curl")
	c := newTrioOn(t, ipv6, 1)

	gw := c.spares[0]
	getent := gw.file("bin/getent", fmt.Sprintf("#!/bin/sh\ncase $3 in\nm1.test) echo %s STREAM;;\ngw.test) echo %s STREAM;;\n*) exit 2\nesac\n", c.h1.addr, gw.addr))
	if err := os.Chmod(getent, 0o755); err != nil {
		t.Fatal(err)
	}
	gw.env, gw.getent = append(gw.env, "GODEBUG=netdns=go"), getent
	login := strings.Fields(c.h1.must("dfs admin token client gw --gateway --root"))
	gw.must("dfs login m1.test " + login[len(login)-1])
	url := "https://[" + gw.addr + "]:7443"
	gw.daemon("dfs gateway --listen gw.test:7443 --http-listen gw.test:7493 --url " + url)

	keys, err := rows[struct{ ID, Secret string }](c.h1, "dfs key new")
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { // CREATE redirects
		_, err := output("curl", exec.CommandContext(t.Context(), "nsenter", "--net=/run/netns/"+c.user.ns, "curl", "-gfsSL", "--noproxy", "*",
			"--cacert", gw.path("config/dfs/login/gateway.crt"), "-u", keys[0].ID+":"+keys[0].Secret,
			"-T", c.user.file("upload", "text"), url+"/webhdfs/v1/upload?op=CREATE&overwrite=true"))
		return err
	})
	if got, err := os.ReadFile(filepath.Join(c.mount.dir, "upload")); string(got) != "text" {
		t.Errorf("the mount reads %q, %v", got, err)
	}

	spelledOut := strings.ToUpper(netip.MustParseAddr(c.h2.addr).StringExpanded())
	c.h1.must("dfs admin masters lead " + spelledOut)
	c.h1.must("dfs admin drain --cancel [" + spelledOut + "]:7410")
	c.h2.addAddress(netip.MustParsePrefix("fe80::2/64"))
	c.h1.addAddress(netip.MustParsePrefix("fe80::1/64"))
	c.h1.must("dfs cp dfs://[fe80::2%eth0]/upload dfs://[fe80::2%eth0]/copy")

	c.h2.server("master").stop()
	c.check()
}
