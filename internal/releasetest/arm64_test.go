package releasetest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
)

// TestStoredOnARM64 serves the stored clusters with the packaged arm64 binary, under qemu-user.
func TestStoredOnARM64(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.NoRace(t)
	suite.Need(t, "qemu-aarch64")
	binary := suite.Make(t, "bin/static/dfs-arm64")
	for _, r := range releases(t) {
		t.Run(r.name, func(t *testing.T) {
			o := unpackRelease(t.Context(), t, r)
			master, stop := o.emulate(binary, "master", "--dir", filepath.Join(o.dir, "master"))
			stops := []func(){stop}
			for i := range 3 {
				_, stop := o.emulate(binary, "chunkserver", "--masters", master, "--dirs", filepath.Join(o.dir, fmt.Sprint("chunkserver-", i)))
				stops = append(stops, stop)
			}
			var err error
			o.c, err = client.Dial(o.ctx, client.Config{Masters: []string{master}, Caller: &client.Caller{}, NoLocalReads: true, OpTimeout: 5 * time.Minute})
			o.must(err)
			defer o.c.Close()
			o.mustHave("on arm64", r.tree, runningDir)
			o.checkRunning()
			added := pattern(1, 0, 300_000)
			o.must(errors.Join(o.c.WriteFile(o.ctx, "/arm64", added, 0o644), o.c.Close()))
			for _, stop := range slices.Backward(stops) {
				stop()
			}

			o.start(time.Hour, 1)
			defer o.stop()
			if got, err := o.c.ReadFile(o.ctx, "/arm64"); !bytes.Equal(got, added) {
				t.Errorf("this machine reads %d other bytes than arm64 has written: %v", len(got), err)
			}
		})
	}
}

// emulate starts a server, and waits until it logs its address.
func (o *opened) emulate(command ...string) (address string, stop func()) {
	cmd := exec.Command("qemu-aarch64", append(command, "--listen", "127.0.0.1:0")...)
	log, err := cmd.StderrPipe()
	o.must(err)
	o.must(cmd.Start())
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	})
	o.t.Cleanup(stop)
	for lines := bufio.NewScanner(log); lines.Scan(); o.t.Log(lines.Text()) {
		var line struct {
			Message string `json:"@message"`
			Address string
		}
		if json.Unmarshal(lines.Bytes(), &line) == nil && line.Message == "serving" {
			go io.Copy(io.Discard, log)
			return line.Address, stop
		}
	}
	o.t.Fatalf("%s has not started", cmd)
	return "", nil
}
