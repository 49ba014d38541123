package releasetest

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A directory is archived as a reproducible gzipped tar file. Most of a running cluster's disk
// content is preallocation: zeros at the ends of files. The archive omits them and records the
// file's full length.

// sizeRecord is the tar record that holds the full length of a file whose trailing zeros are
// omitted.
const sizeRecord = "DFS.size"

// pack archives the directories and regular files under dir, with their permissions. Other file
// types do not outlive the processes that created them, and are omitted.
func pack(dir, archive string) (err error) {
	out, err := os.Create(archive)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	z, err := gzip.NewWriterLevel(out, gzip.BestCompression)
	if err != nil {
		return err
	}
	w := tar.NewWriter(z)
	err = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error { // in the order of names
		if err != nil || !d.IsDir() && !d.Type().IsRegular() {
			return err
		}
		rel, err := filepath.Rel(dir, name)
		if err != nil || rel == "." {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		h := &tar.Header{Name: filepath.ToSlash(rel), Mode: int64(info.Mode().Perm()), Typeflag: tar.TypeReg, Format: tar.FormatPAX}
		if d.IsDir() {
			h.Name, h.Typeflag = h.Name+"/", tar.TypeDir
			return w.WriteHeader(h)
		}
		data, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		kept := bytes.TrimRight(data, "\x00")
		if h.Size = int64(len(kept)); len(kept) < len(data) {
			h.PAXRecords = map[string]string{sizeRecord: strconv.Itoa(len(data))}
		}
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		_, err = w.Write(kept)
		return err
	})
	return errors.Join(err, w.Close(), z.Close())
}

// unpack extracts an archive into an existing directory.
func unpack(archive, dir string) error {
	in, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer in.Close()
	z, err := gzip.NewReader(in)
	if err != nil {
		return fmt.Errorf("%s: %w", archive, err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", archive, err)
		}
		name, mode := strings.TrimSuffix(h.Name, "/"), fs.FileMode(h.Mode).Perm()
		if h.Typeflag == tar.TypeDir {
			if err := root.Mkdir(name, mode); err != nil {
				return err
			}
			continue
		}
		f, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, r)
		if whole := h.PAXRecords[sizeRecord]; whole != "" && err == nil {
			var size int64
			if size, err = strconv.ParseInt(whole, 10, 64); err == nil {
				err = f.Truncate(size)
			}
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("%s in %s: %w", h.Name, archive, err)
		}
	}
}

func TestArchive(t *testing.T) {
	from := t.TempDir()
	want := map[string][]byte{
		"empty": {}, "text": []byte("text"), "zeros": make([]byte, 3<<20), "dir/room": append([]byte("record\x00\x00more"), make([]byte, 1<<20)...),
		"dir/" + strings.Repeat("long", 60): []byte("\x00first"),
	}
	if err := os.Mkdir(filepath.Join(from, "dir"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, data := range want {
		if err := os.WriteFile(filepath.Join(from, name), data, 0o640); err != nil {
			t.Fatal(err)
		}
	}
	archives := [2]string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b")}
	for _, archive := range archives {
		if err := pack(from, archive); err != nil {
			t.Fatal(err)
		}
	}
	a, b := mustRead(t, archives[0]), mustRead(t, archives[1])
	if !bytes.Equal(a, b) || len(a) > 10_000 {
		t.Errorf("two archives of one directory have %d and %d bytes, the same: %v; want the same, without the zeros", len(a), len(b), bytes.Equal(a, b))
	}
	to := t.TempDir()
	if err := unpack(archives[0], to); err != nil {
		t.Fatal(err)
	}
	for name, data := range want {
		path := filepath.Join(to, name)
		if got := mustRead(t, path); !bytes.Equal(got, data) {
			t.Errorf("%s has %d bytes, not the %d that were kept", name, len(got), len(data))
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o640 {
			t.Errorf("%s: %v, %v", name, info.Mode(), err)
		}
	}
	// A damaged archive must be detected, not unpacked.
	for _, at := range []int{len(a) / 4, len(a) / 2, len(a) * 3 / 4} {
		damaged := slices.Clone(a)
		damaged[at] ^= 1
		if err := os.WriteFile(archives[1], damaged, 0o644); err != nil {
			t.Fatal(err)
		}
		if err := unpack(archives[1], t.TempDir()); err == nil {
			t.Errorf("an archive with another byte %d of %d was unpacked", at, len(a))
		}
	}
}

func mustRead(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
