package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"debug/buildinfo"
	"debug/elf"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// imageUser is the container's user, and imageHome is the only directory that it owns. Data that
// must outlive the container is mounted there.
const (
	imageUser = 65532
	imageHome = "/var/lib/dfs"
)

// entry is a file of an archive, or a directory if the name ends in a slash.
type entry struct {
	name  string
	mode  int64
	owner int
	data  []byte
}

// image returns a container image that holds only a static binary. It is an archive in the OCI
// image layout (image-spec 1.1), plus the manifest.json that Docker reads. The same binary always
// yields the same bytes.
func image(binary, version string) ([]byte, error) {
	if err := checkStatic(binary); err != nil {
		return nil, err
	}
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	built, err := readBuild(binary)
	if err != nil {
		return nil, err
	}
	layer, err := archive(built.at, []entry{
		{name: "etc/", mode: 0o755},
		{name: "etc/group", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:\ndfs:x:%d:\n", imageUser)},
		{name: "etc/passwd", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:0:root:%s:/sbin/nologin\ndfs:x:%d:%[2]d:dfs:%[1]s:/sbin/nologin\n", imageHome, imageUser)},
		{name: "tmp/", mode: 0o1777},
		{name: "usr/", mode: 0o755},
		{name: "usr/bin/", mode: 0o755},
		{name: "usr/bin/dfs", mode: 0o755, data: program},
		{name: "var/", mode: 0o755},
		{name: "var/lib/", mode: 0o755},
		{name: strings.TrimPrefix(imageHome, "/") + "/", mode: 0o755, owner: imageUser},
	})
	if err != nil {
		return nil, err
	}
	packed, err := compress(layer, gzip.DefaultCompression) // the best level takes three times as long and saves 0.3 %
	if err != nil {
		return nil, err
	}

	l := layout{at: built.at}
	config := ocispec.Image{
		Platform: ocispec.Platform{Architecture: built.arch, OS: "linux"},
		Config: ocispec.ImageConfig{
			User: fmt.Sprintf("%d:%[1]d", imageUser), Entrypoint: []string{"/usr/bin/dfs"}, Env: []string{"PATH=/usr/bin", "HOME=" + imageHome}, WorkingDir: imageHome,
			Labels: map[string]string{
				ocispec.AnnotationTitle: "dfs", ocispec.AnnotationDescription: description, ocispec.AnnotationVersion: version,
			},
		},
		RootFS:  ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(layer)}},
		History: []ocispec.History{{CreatedBy: "make packages"}},
	}
	if built.revision != "" {
		config.Created, config.History[0].Created = &built.at, &built.at
		config.Config.Labels[ocispec.AnnotationCreated] = built.at.Format(time.RFC3339)
		config.Config.Labels[ocispec.AnnotationRevision] = built.revision
	}
	manifest := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: l.addJSON(ocispec.MediaTypeImageConfig, config), Layers: []ocispec.Descriptor{l.add(ocispec.MediaTypeImageLayerGzip, packed)},
	}
	// With the localhost prefix, podman and Docker use the same name, and neither searches a
	// registry for it. A tag cannot contain a plus.
	name := "localhost/dfs:" + strings.NewReplacer("+", "-", "~", "-").Replace(version)
	top := l.addJSON(ocispec.MediaTypeImageManifest, manifest)
	top.Annotations = map[string]string{ocispec.AnnotationRefName: name}
	l.file(ocispec.ImageLayoutFile, ocispec.ImageLayout{Version: ocispec.ImageLayoutVersion})
	l.file(ocispec.ImageIndexFile, ocispec.Index{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{top},
	})
	l.file("manifest.json", []map[string]any{{"Config": blobPath(manifest.Config), "RepoTags": []string{name}, "Layers": []string{blobPath(manifest.Layers[0])}}})
	return l.archive()
}

// layout collects the files of an OCI image layout.
type layout struct {
	at      time.Time
	entries []entry
	err     error // the first error
}

// add adds a blob.
func (l *layout) add(mediaType string, data []byte) ocispec.Descriptor {
	d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
	l.entries = append(l.entries, entry{name: blobPath(d), mode: 0o644, data: data})
	return d
}

// addJSON adds a blob that is a JSON document.
func (l *layout) addJSON(mediaType string, document any) ocispec.Descriptor {
	return l.add(mediaType, l.encode(document))
}

// file adds a JSON document by its name.
func (l *layout) file(name string, document any) {
	l.entries = append(l.entries, entry{name: name, mode: 0o644, data: l.encode(document)})
}

func (l *layout) encode(document any) []byte {
	data, err := json.Marshal(document)
	l.err = cmp.Or(l.err, err)
	return data
}

func (l *layout) archive() ([]byte, error) {
	if l.err != nil {
		return nil, l.err
	}
	return archive(l.at, append([]entry{{name: "blobs/", mode: 0o755}, {name: "blobs/sha256/", mode: 0o755}}, l.entries...))
}

func blobPath(d ocispec.Descriptor) string {
	return ocispec.ImageBlobsDir + "/" + d.Digest.Algorithm().String() + "/" + d.Digest.Encoded()
}

// archive returns a tar archive whose entries all have the modification time at.
func archive(at time.Time, entries []entry) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range entries {
		h := tar.Header{Name: e.name, Typeflag: tar.TypeReg, Mode: e.mode, Uid: e.owner, Gid: e.owner, Size: int64(len(e.data)), ModTime: at, Format: tar.FormatUSTAR}
		if strings.HasSuffix(e.name, "/") {
			h.Typeflag = tar.TypeDir
		}
		if err := w.WriteHeader(&h); err != nil {
			return nil, err
		}
		if _, err := w.Write(e.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

// compress returns data in gzip format, without a file name or timestamp.
func compress(data []byte, level int) ([]byte, error) {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, level)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(data); err != nil {
		return nil, err
	}
	err = w.Close()
	return b.Bytes(), err
}

// checkStatic refuses a binary that needs files of a C library, which the image does not have.
func checkStatic(binary string) error {
	f, err := elf.Open(binary)
	if err != nil {
		return fmt.Errorf("%s: %w", binary, err)
	}
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return fmt.Errorf("%s is not statically linked; build it with CGO_ENABLED=0", binary)
		}
	}
	return nil
}

// made is the build information of a binary.
type made struct {
	arch     string
	revision string    // "" if it was not built in a clone of the repository
	at       time.Time // of the revision
}

func readBuild(binary string) (made, error) {
	m := made{at: time.Unix(0, 0).UTC()}
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return m, fmt.Errorf("%s: %w", binary, err)
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "GOARCH":
			m.arch = s.Value
		case "vcs.revision":
			m.revision = s.Value
		case "vcs.time":
			if m.at, err = time.Parse(time.RFC3339, s.Value); err != nil {
				return m, err
			}
		}
	}
	return m, nil
}
