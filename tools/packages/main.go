// Packages builds a deb, an rpm and a container image from each static dfs binary among its
// arguments. The packages contain the command, its mount helper, systemd units and their users, the
// manual, and shell completion. Installing them starts nothing.
package main

import (
	"compress/gzip"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

const description = "Distributed file system: master, chunkserver, gateway, mount and shell in one binary"

func main() {
	jar := flag.String("jar", "../out/hadoop/dfs-hadoop.jar", "path of the Hadoop adapter, which is left out if it does not exist")
	version := flag.String("version", "0", "version of the binaries")
	out := flag.String("out", "../out/packages", "output directory")
	onlyImage := flag.Bool("only-image", false, "build no deb and no rpm")
	flag.Parse()
	if err := build(flag.Args(), *jar, *version, *out, *onlyImage); err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
}

func build(binaries []string, jar, described, out string, onlyImage bool) error {
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	byArch, version := map[string]string{}, ""
	for _, binary := range binaries {
		built, err := readBuild(binary)
		if err != nil {
			return err
		}
		byArch[built.arch], version = binary, release(described, built.at)
	}
	native := byArch[runtime.GOARCH]
	if native == "" {
		return fmt.Errorf("name a binary for %s too, because it has to print the manual", runtime.GOARCH)
	}
	for arch, binary := range byArch {
		data, err := image(binary, version) // It refuses a binary that is not static.
		if err != nil {
			return fmt.Errorf("image: %w", err)
		}
		name := filepath.Join(out, fmt.Sprintf("dfs_%s_%s.oci.tar", version, arch))
		if err := os.WriteFile(name, data, 0o644); err != nil {
			return err
		}
		fmt.Println(name)
		if onlyImage {
			continue
		}
		if err := systemPackages(binary, arch, native, jar, version, out); err != nil {
			return err
		}
	}
	return nil
}

// nextRelease repeats dfs.Release, because this module does not depend on the main one.
const nextRelease = "0.9.0"

// release converts the output of git describe (a tag, a tag with a suffix, or a bare commit) to a
// package version, which must begin with a number and contain no hyphen. A later commit gets a
// higher version. The tilde sorts a build before the release that it leads to.
func release(described string, committed time.Time) string {
	number, after, _ := strings.Cut(described, "-")
	if !strings.Contains(number, ".") {
		return nextRelease + "~" + committed.UTC().Format("20060102150405") + "." + strings.ReplaceAll(described, "-", ".")
	}
	if number = strings.TrimPrefix(number, "v"); after == "" {
		return number
	}
	return number + "+" + strings.ReplaceAll(after, "-", ".")
}

// printed maps the arguments that make dfs print a file to that file's installed path.
var printed = map[string]string{
	"completion bash": "/usr/share/bash-completion/completions/dfs",
	"completion zsh":  "/usr/share/zsh/vendor-completions/_dfs",
	"completion fish": "/usr/share/fish/vendor_completions.d/dfs.fish",
	"man dfs.1":       "/usr/share/man/man1/dfs.1.gz",
	"man dfs.toml.5":  "/usr/share/man/man5/dfs.toml.5.gz",
	"man mount.dfs.8": "/usr/share/man/man8/mount.dfs.8.gz",
}

// systemPackages makes the deb and the rpm of a binary. native is one that runs on this machine.
func systemPackages(binary, arch, native, jar, version, out string) error {
	contents := files.Contents{
		{Source: binary, Destination: "/usr/bin/dfs", FileInfo: &files.ContentFileInfo{Mode: 0o755}},
		{Source: "/usr/bin/dfs", Destination: "/usr/sbin/mount.dfs", Type: files.TypeSymlink},
		{Source: "/usr/bin/dfs", Destination: "/usr/sbin/mount.fuse.dfs", Type: files.TypeSymlink},
		{Source: "/usr/bin/dfs", Destination: "/usr/sbin/umount.fuse.dfs", Type: files.TypeSymlink},
		{Source: "/usr/bin/dfs", Destination: "/usr/lib/systemd/system-generators/dfs-generator", Type: files.TypeSymlink},
		{Source: "packages/files/dfs-master.service", Destination: "/usr/lib/systemd/system/dfs-master.service"},
		{Source: "packages/files/dfs-gateway.service", Destination: "/usr/lib/systemd/system/dfs-gateway.service"},
		{Source: "packages/files/dfs-chunkserver.service", Destination: "/usr/lib/systemd/system/dfs-chunkserver.service"},
		{Source: "packages/files/dfs-mirror.service", Destination: "/usr/lib/systemd/system/dfs-mirror.service"},
		{Source: "packages/files/dfs-mirror.timer", Destination: "/usr/lib/systemd/system/dfs-mirror.timer"},
		{Source: "packages/files/dfs-mirror@.service", Destination: "/usr/lib/systemd/system/dfs-mirror@.service"},
		{Source: "packages/files/dfs-mirror@.timer", Destination: "/usr/lib/systemd/system/dfs-mirror@.timer"},
		{Source: "packages/files/save-dm-tables", Destination: "/usr/lib/dfs/save-dm-tables", FileInfo: &files.ContentFileInfo{Mode: 0o755}},
		{Source: "packages/files/sysusers.conf", Destination: "/usr/lib/sysusers.d/dfs.conf"},
		{Destination: "/etc/dfs", Type: files.TypeDir},
		{Destination: "/var/lib/dfs", Type: files.TypeDir},
	}
	if _, err := os.Stat(jar); !os.IsNotExist(err) {
		contents = append(contents, &files.Content{Source: jar, Destination: "/usr/share/java/dfs-hadoop.jar", FileInfo: &files.ContentFileInfo{Mode: 0o644}})
	}
	dir, err := os.MkdirTemp("", "dfs-packages-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	for words, path := range printed {
		text, err := exec.Command(native, strings.Fields(words)...).Output()
		if err == nil && strings.HasSuffix(path, ".gz") {
			text, err = compress(text, gzip.BestCompression)
		}
		if err != nil {
			return fmt.Errorf("dfs %s: %w", words, err)
		}
		name := filepath.Join(dir, filepath.Base(path))
		if err := os.WriteFile(name, text, 0o644); err != nil {
			return err
		}
		contents = append(contents, &files.Content{Source: name, Destination: path})
	}
	info := nfpm.Info{
		Name: "dfs", Arch: arch, Platform: "linux", Version: version, VersionSchema: "none", Section: "net", Maintainer: "dfs", Description: description,
		Overridables: nfpm.Overridables{
			Contents: contents, Recommends: []string{"fuse3"},
			Scripts: nfpm.Scripts{PostInstall: "packages/files/postinstall", PreRemove: "packages/files/preremove", PostRemove: "packages/files/postremove"},
		},
	}
	for _, format := range []string{"deb", "rpm"} {
		if err := one(info, format, out); err != nil {
			return fmt.Errorf("%s: %w", format, err)
		}
	}
	return nil
}

// one builds the package in one format.
func one(info nfpm.Info, format, out string) error {
	p, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	i := nfpm.WithDefaults(&info)
	if err := nfpm.PrepareForPackager(i, format); err != nil {
		return err
	}
	name := filepath.Join(out, p.ConventionalFileName(i))
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	if err := p.Package(i, f); err != nil {
		return err
	}
	fmt.Println(name)
	return f.Close()
}
