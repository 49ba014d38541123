package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const testVersion = "1.2.3-4-gabc"

// TestPackages checks the image and the deb that `make packages` builds from one binary.
func TestPackages(t *testing.T) {
	t.Chdir("..") // where make starts the program
	program := filepath.Join(t.TempDir(), "dfs")
	cmd := exec.Command("go", "build", "-trimpath", "-ldflags", "-s -w -X main.version="+testVersion, "-o", program, "./cmd/dfs")
	cmd.Dir, cmd.Env = "..", append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Run("Image", func(t *testing.T) { testImage(t, program) })
	t.Run("Deb", func(t *testing.T) { testDeb(t, program) })
}

func TestRelease(t *testing.T) {
	const untagged = nextRelease + "~20270103230405."
	committed := time.Date(2027, 1, 4, 1, 4, 5, 0, time.FixedZone("east", 2*3600))
	for described, want := range map[string]string{
		"v1.2.3": "1.2.3", "1.2.3": "1.2.3", "v1.2.3-4-gabc-dirty": "1.2.3+4.gabc.dirty",
		"abc1234": untagged + "abc1234", "5f65900-dirty": untagged + "5f65900.dirty", "unknown": untagged + "unknown", "0": untagged + "0",
	} {
		if got := release(described, committed); got != want {
			t.Errorf("%s is released as %s, want %s", described, got, want)
		}
	}
}

// unpacked is an image as a runtime sees it.
type unpacked struct {
	files  map[string][]byte // of the archive
	config ocispec.Image
	layers [][]byte // as tars
}

// blob returns a descriptor's contents, and verifies their size and digest.
func (u *unpacked) blob(t *testing.T, d ocispec.Descriptor, mediaType string) []byte {
	t.Helper()
	data, ok := u.files["blobs/"+strings.Replace(string(d.Digest), ":", "/", 1)]
	if !ok || int64(len(data)) != d.Size || digest.FromBytes(data) != d.Digest || d.MediaType != mediaType {
		t.Fatalf("the blob of %+v has %d bytes, digest %s", d, len(data), digest.FromBytes(data))
	}
	return data
}

func decode(t *testing.T, data []byte, into any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		t.Fatalf("%v in %s", err, data)
	}
}

// readImage follows the archive from its index to the layers.
func readImage(t *testing.T, data []byte) *unpacked {
	t.Helper()
	u := &unpacked{files: map[string][]byte{}}
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if u.files[h.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}
	var mark ocispec.ImageLayout
	var index ocispec.Index
	var manifest ocispec.Manifest
	decode(t, u.files["oci-layout"], &mark)
	decode(t, u.files["index.json"], &index)
	if mark.Version != "1.0.0" || index.SchemaVersion != 2 || len(index.Manifests) != 1 {
		t.Fatalf("oci-layout %+v, index.json %+v", mark, index)
	}
	decode(t, u.blob(t, index.Manifests[0], "application/vnd.oci.image.manifest.v1+json"), &manifest)
	decode(t, u.blob(t, manifest.Config, "application/vnd.oci.image.config.v1+json"), &u.config)
	for _, l := range manifest.Layers {
		z, err := gzip.NewReader(bytes.NewReader(u.blob(t, l, "application/vnd.oci.image.layer.v1.tar+gzip")))
		if err != nil {
			t.Fatal(err)
		}
		layer, err := io.ReadAll(z)
		if err != nil {
			t.Fatal(err)
		}
		u.layers = append(u.layers, layer)
	}
	var ids []digest.Digest
	for _, l := range u.layers {
		ids = append(ids, digest.FromBytes(l))
	}
	if manifest.SchemaVersion != 2 || u.config.RootFS.Type != "layers" || !slices.Equal(ids, u.config.RootFS.DiffIDs) {
		t.Errorf("manifest %+v, rootfs %+v, layers %v", manifest, u.config.RootFS, ids)
	}

	// Docker's manifest.json must refer to the same blobs.
	var docker []struct {
		Config           string
		RepoTags, Layers []string
	}
	decode(t, u.files["manifest.json"], &docker)
	if len(docker) != 1 || docker[0].Config != blobPath(manifest.Config) || !slices.Equal(docker[0].Layers, []string{blobPath(manifest.Layers[0])}) {
		t.Errorf("manifest.json: %+v", docker)
	}
	if want := "localhost/dfs:1.2.3-4.gabc"; !slices.Equal(docker[0].RepoTags, []string{want}) || index.Manifests[0].Annotations["org.opencontainers.image.ref.name"] != want {
		t.Errorf("names: %v, %v", docker[0].RepoTags, index.Manifests[0].Annotations)
	}
	return u
}

// apply extracts the layers into root.
func (u *unpacked) apply(t *testing.T, root string) {
	t.Helper()
	for _, layer := range u.layers {
		for r := tar.NewReader(bytes.NewReader(layer)); ; {
			h, err := r.Next()
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			name := filepath.Join(root, h.Name)
			switch h.Typeflag {
			case tar.TypeDir:
				err = os.Mkdir(name, 0o700)
			case tar.TypeReg:
				var data []byte
				if data, err = io.ReadAll(r); err == nil {
					err = os.WriteFile(name, data, 0o600)
				}
			default:
				t.Fatalf("%s has type %c", h.Name, h.Typeflag)
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := os.Chown(name, h.Uid, h.Gid); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(name, h.FileInfo().Mode()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// command returns the image's entry point, to run in a chroot as the image's user and without this
// process's environment.
func (u *unpacked) command(t *testing.T, root string, args ...string) *exec.Cmd {
	t.Helper()
	var uid, gid uint32
	if n, err := fmt.Sscanf(u.config.Config.User, "%d:%d", &uid, &gid); n != 2 || uid == 0 || gid == 0 {
		t.Fatalf("user %q: %v", u.config.Config.User, err)
	}
	args = append(slices.Clone(u.config.Config.Entrypoint), args...)
	return &exec.Cmd{
		Path: args[0], Args: args, Env: u.config.Config.Env, Dir: u.config.Config.WorkingDir,
		SysProcAttr: &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: uid, Gid: gid}},
	}
}

// testImage reads the image as runtimes do, and runs a cluster in it.
func testImage(t *testing.T, program string) {
	data, err := image(program, release(testVersion, time.Time{}))
	if err != nil {
		t.Fatal(err)
	}
	again, err := image(program, release(testVersion, time.Time{}))
	if err != nil || !bytes.Equal(data, again) {
		t.Errorf("a second image of the same binary differs: %v", err)
	}
	u := readImage(t, data)
	if l := u.config.Config.Labels; l["org.opencontainers.image.version"] != "1.2.3+4.gabc" || l["org.opencontainers.image.title"] != "dfs" {
		t.Errorf("labels: %v", l)
	}
	if os.Geteuid() != 0 {
		t.Fatal("the image is not run: that needs root, for chroot")
	}
	root := t.TempDir()
	u.apply(t, root)
	if out, err := u.command(t, root, "version").CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "dfs "+testVersion) {
		t.Fatalf("dfs version: %v\n%s", err, out)
	}

	mini := u.command(t, root, "mini", "--json")
	var log bytes.Buffer
	mini.Stderr = &log
	says, err := mini.StdoutPipe()
	if err == nil {
		err = mini.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := mini.Process.Signal(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if err := mini.Wait(); err != nil {
			t.Errorf("dfs mini: %v\n%s", err, &log)
		}
	}()
	banner, err := bufio.NewReader(says).ReadBytes('\n')
	if err != nil {
		t.Fatalf("dfs mini says %q: %v\n%s", banner, err, &log)
	}
	var ready struct {
		Masters []string
		DataDir string `json:"data_dir"`
	}
	if err := json.Unmarshal(banner, &ready); err != nil || !strings.HasPrefix(ready.DataDir, "/var/lib/dfs/") {
		t.Fatalf("%v: %s", err, banner)
	}
	content := strings.Repeat("in chunks\n", 1000)
	put := u.command(t, root, "put", "--masters", strings.Join(ready.Masters, ","), "-", "/file")
	put.Stdin = strings.NewReader(content)
	if out, err := put.CombinedOutput(); err != nil {
		t.Fatalf("dfs put: %v\n%s", err, out)
	}
	if out, err := u.command(t, root, "cat", "--masters", strings.Join(ready.Masters, ","), "/file").CombinedOutput(); err != nil || string(out) != content {
		t.Errorf("dfs cat: %v, %d bytes", err, len(out))
	}
}

// TestImageNeedsStatic checks that a dynamically linked binary is refused.
func TestImageNeedsStatic(t *testing.T) {
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := image(sh, "1"); err == nil || !strings.Contains(err.Error(), "CGO_ENABLED=0") {
		t.Errorf("an image of %s: %v", sh, err)
	}
}

// testDeb checks the files that the deb installs.
func testDeb(t *testing.T, program string) {
	dpkg, err := exec.LookPath("dpkg-deb")
	if err != nil {
		t.Fatal("dpkg-deb is missing")
	}
	out, root := t.TempDir(), t.TempDir()
	small := filepath.Join(t.TempDir(), "dfs") // packing dfs itself takes half a minute
	if err := os.WriteFile(small, []byte("#!/bin/sh\nexec "+program+" \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := systemPackages(small, "arm64", program, small, release(testVersion, time.Time{}), out); err != nil {
		t.Fatal(err)
	}
	debs, err := filepath.Glob(filepath.Join(out, "dfs_1.2.3+4.gabc_arm64.deb"))
	if err != nil || len(debs) != 1 {
		t.Fatalf("debs: %v, %v", debs, err)
	}
	if text, err := exec.Command(dpkg, "-x", debs[0], root).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	if _, err := os.Stat(filepath.Join(root, "usr/share/java/dfs-hadoop.jar")); err != nil {
		t.Error(err)
	}
	for words, path := range printed {
		want, err := exec.Command(program, strings.Fields(words)...).Output()
		if err != nil {
			t.Fatal(err)
		}
		f, err := os.Open(filepath.Join(root, path))
		if err != nil {
			t.Error(err)
			continue
		}
		var r io.Reader = f
		if strings.HasSuffix(path, ".gz") {
			if r, err = gzip.NewReader(f); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has %d bytes (%v), and dfs %s prints %d", path, len(got), err, words, len(want))
		}
		f.Close()
	}
	systemd, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Fatal("systemd-analyze is missing")
	}
	units, err := filepath.Glob(filepath.Join(root, "usr/lib/systemd/system/*.service"))
	if err != nil || len(units) != 4 {
		t.Fatalf("units: %v, %v", units, err)
	}
	for _, unit := range units {
		text, err := os.ReadFile(unit)
		if err != nil {
			t.Fatal(err)
		}
		here := filepath.Join(t.TempDir(), filepath.Base(unit))
		if err := os.WriteFile(here, bytes.ReplaceAll(text, []byte("/usr/bin/dfs"), []byte(filepath.Join(root, "usr/bin/dfs"))), 0o644); err != nil {
			t.Fatal(err)
		}
		if text, err := exec.Command(systemd, "verify", here).CombinedOutput(); err != nil || len(text) > 0 {
			t.Errorf("%s: %v\n%s", unit, err, text)
		}
	}
}

// A master that starts before the clock is set takes the jump for downtime, and deletes too early.
func TestMasterStartsAfterTheClockIsSet(t *testing.T) {
	unit, err := os.ReadFile("files/dfs-master.service")
	if !regexp.MustCompile(`(?m)^After=.*\btime-sync\.target\b`).Match(unit) {
		t.Errorf("the unit is not ordered after time-sync.target: %v\n%s", err, unit)
	}
}
