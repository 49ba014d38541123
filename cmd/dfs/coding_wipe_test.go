package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// wipeCluster is three masters and seven chunkservers with TLS, and the files in /coded.
type wipeCluster struct {
	*world
	local string            // the directory of `dfs local`
	sums  map[string][]byte // the SHA-256 of each file
}

// TestCodedDataSurvivesWipes codes files with 4+2, and wipes two chunkservers. After the repair it
// wipes two others, so that reads depend on the fragments that were rebuilt.
func TestCodedDataSurvivesWipes(t *testing.T) {
	suite.Later(t)
	w := newWorld(t)
	t.Parallel()
	c := &wipeCluster{world: w, local: filepath.Join(w.dir, "cluster"), sums: map[string][]byte{}}
	t.Cleanup(func() { w.dfs("local", "down", "--dir", c.local) })
	w.ok("local", "up", "--encrypted", "--masters", "3", "--chunkservers", "7", "--no-gateway", "--dir", c.local)
	began := time.Now()
	logStep := func(step string) { t.Logf("%4.0f s: %s", time.Since(began).Seconds(), step) }

	w.ok("mkdir", "/coded")
	total := wipeMiB() * dfs.MiB
	// The odd lengths leave a last chunk that ends within a block, and is long enough to be coded.
	for i, n := range []int64{total/2 + dfs.MiB + 1, total/4 + dfs.MiB + 4095, total / 4} {
		c.put(fmt.Sprint("/coded/", i), n)
	}
	checksums := w.ok("checksum", "/coded/*")
	logStep("written")
	w.ok("policy", "set", "/coded", "--after", "0", "--code", "4+2")
	c.awaitWholeStripes()
	logStep("coded")

	for _, names := range [][]string{{"chunkserver1", "chunkserver2"}, {"chunkserver3", "chunkserver4"}} {
		w.ok(append([]string{"local", "kill", "--dir", c.local}, names...)...)
		for _, name := range names {
			if err := os.RemoveAll(w.cluster(c.local)[name].DataDir); err != nil {
				t.Fatal(err)
			}
		}
		c.compare()
		logStep("read without " + strings.Join(names, " and "))
		w.ok(append([]string{"local", "start", "--dir", c.local}, names...)...)
		c.awaitWholeStripes()
		logStep("repaired")
	}
	if now := w.ok("checksum", "/coded/*"); now != checksums {
		t.Errorf("the checksums were\n%sand are\n%s", checksums, now)
	}
	w.ok("admin", "fsck", "/")
}

// put stores n random bytes.
func (c *wipeCluster) put(name string, n int64) {
	sum, cmd := sha256.New(), c.command(c.t.Context(), "put", "-", name)
	cmd.Stdin = io.TeeReader(io.LimitReader(rand.NewChaCha8(sha256.Sum256([]byte(name))), n), sum)
	if _, err := output("put "+name, cmd); err != nil {
		c.t.Fatal(err)
	}
	c.sums[name] = sum.Sum(nil)
}

// compare reads every file.
func (c *wipeCluster) compare() {
	for name, want := range c.sums {
		var errOut strings.Builder
		sum, cmd := sha256.New(), c.command(c.t.Context(), "cat", name)
		cmd.Stdout, cmd.Stderr = sum, &errOut
		if err := cmd.Run(); err != nil || !slices.Equal(sum.Sum(nil), want) {
			c.t.Fatalf("%s has the SHA-256 %x, want %x: %v %s", name, sum.Sum(nil), want, err, &errOut)
		}
	}
}

// awaitWholeStripes waits until every chunk has six valid fragments, and the chunkservers have no
// other logs. Only a lack of progress ends the wait, because its length grows with the data.
func (c *wipeCluster) awaitWholeStripes() {
	c.t.Helper()
	const fragments = 6
	for best, progressAt := -1, time.Now(); ; holdFault(250*time.Millisecond + time.Duration(wipeMiB())*time.Millisecond) {
		var chunks, whole, logs int
		for line := range strings.Lines(c.ok("fileinfo", "--json", "/coded/*")) {
			var file struct {
				Chunks []struct{ Replicas []struct{ State string } }
			}
			c.decode(line, &file)
			for _, k := range file.Chunks {
				chunks++
				if len(slices.DeleteFunc(k.Replicas, func(r struct{ State string }) bool { return r.State != "valid" })) == fragments {
					whole++
				}
			}
		}
		if whole == chunks {
			var report struct{ Servers []struct{ Chunks int } }
			c.decode(c.ok("admin", "report", "--json"), &report)
			for _, s := range report.Servers {
				logs += s.Chunks
			}
			if logs == chunks*fragments {
				return
			}
		}
		if whole > best {
			best, progressAt = whole, time.Now()
		}
		if time.Since(progressAt) > eventuallyTimeout {
			c.t.Fatalf("%d of %d chunks have all their fragments, in %d logs\n%s", whole, chunks, logs, c.ok("policy", "status", "/coded"))
		}
	}
}

func (c *wipeCluster) decode(text string, into any) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		c.t.Fatalf("%v: %s", err, text)
	}
}

// wipeMiB is how much the test stores.
func wipeMiB() int64 { return suite.Effort[int64](12, 2048) }
