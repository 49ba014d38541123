package cli

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/html/charset"

	"dfs/client"
	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// The Hadoop properties that have an effect. Others are ignored, as in HDFS.
const (
	DefaultFSKey     = "fs.defaultFS"
	TrashIntervalKey = "fs.trash.interval"
	ReplicationKey   = "dfs.replication"
	BlockSizeKey     = "dfs.blocksize"
	ChecksumModeKey  = "dfs.checksum.combine.mode"
	UmaskKey         = "fs.permissions.umask-mode"
)

// CurrentKey returns the current name of a property that Hadoop has renamed, and any other name
// unchanged.
func CurrentKey(key string) string {
	switch key {
	case "fs.default.name":
		return DefaultFSKey
	case "dfs.block.size":
		return BlockSizeKey
	case "dfs.umaskmode":
		return UmaskKey
	}
	return key
}

// Properties are the Hadoop properties of one command line, by key. A value is validated only when
// a command uses it, so a configuration file that was written for HDFS does not break the others.
type Properties map[string]string

// ReadProperties reads the files of -conf in order, and then the definitions of -D, which override
// them.
func ReadProperties(opts Options) (Properties, error) {
	p := Properties{}
	for _, name := range opts.All("conf") {
		if err := p.readFile(name); err != nil {
			return nil, &OperandError{Path: name, Text: "cannot read the Hadoop configuration: " + Describe(err), Err: err}
		}
	}
	for _, definition := range opts.All("D") {
		key, value, ok := strings.Cut(definition, "=")
		if !ok || strings.TrimSpace(key) == "" {
			return nil, Usagef("Option -D needs property=value, not %q", definition)
		}
		p.set(key, value)
	}
	return p, nil
}

func (p Properties) set(key, value string) {
	p[CurrentKey(strings.TrimSpace(key))] = strings.TrimSpace(value)
}

// maxConfBytes bounds a configuration file. Hadoop's largest has a few hundred KiB.
const maxConfBytes = 16 << 20

// readFile reads a file in the format of core-site.xml.
func (p Properties) readFile(name string) error {
	f, err := os.Open(LocalPath(name))
	if err != nil {
		return err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxConfBytes))
	if err != nil {
		return err
	}
	var file struct {
		XMLName    xml.Name   `xml:"configuration"`
		Includes   []struct{} `xml:"include"`
		Properties []struct {
			Name  string `xml:"name"`
			Value string `xml:"value"`
		} `xml:"property"`
	}
	decoder := xml.NewDecoder(bytes.NewReader(data))
	decoder.CharsetReader = charset.NewReaderLabel
	if encoding, _, marked := charset.DetermineEncoding(data, ""); marked { // a byte order mark overrides the declaration
		decoder = xml.NewDecoder(encoding.NewDecoder().Reader(bytes.NewReader(data)))
		decoder.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil }
	}
	switch err := decoder.Decode(&file); {
	case errors.Is(err, io.EOF):
		return errors.New("the file is not XML")
	case err != nil:
		return fmt.Errorf("the file is not XML in the format of core-site.xml (%v)", err)
	case len(file.Includes) > 0:
		return errors.New("includes are not supported; pass each file with its own -conf")
	}
	for _, one := range file.Properties {
		p.set(one.Name, one.Value)
	}
	return nil
}

// Get returns a property's value, in which ${key} stands for the value of another property. An
// empty value counts as not set.
func (p Properties) Get(key string) (value string, ok bool) {
	value = p[CurrentKey(key)]
	const maxDepth = 8 // ends circular references
	for i := 0; i < maxDepth && len(value) < 4096 && strings.Contains(value, "${"); i++ {
		value = regexp.MustCompile(`\$\{[^${}]+\}`).ReplaceAllStringFunc(value, func(reference string) string {
			if other, ok := p[CurrentKey(reference[2:len(reference)-1])]; ok {
				return other
			}
			return reference
		})
	}
	return value, value != ""
}

func (p Properties) invalid(key, expected string) error {
	value, _ := p.Get(key)
	return &Refusal{Text: fmt.Sprintf("%s is %q: expected %s", key, value, expected)}
}

// TrashInterval returns fs.trash.interval, which is given in minutes, or 0 if it is not set.
func (p Properties) TrashInterval() (time.Duration, error) {
	text, ok := p.Get(TrashIntervalKey)
	if !ok {
		return 0, nil
	}
	minutes, err := strconv.ParseFloat(text, 64)
	if err != nil || !(minutes >= 0 && minutes < math.MaxInt64/float64(time.Minute)) {
		return 0, p.invalid(TrashIntervalKey, "a number of minutes, or 0 for no trash")
	}
	return time.Duration(minutes * float64(time.Minute)), nil
}

// Layout returns the replication and the chunk size of new files. They are zero if not set.
func (p Properties) Layout() (layout client.CreateOptions, err error) {
	if text, ok := p.Get(ReplicationKey); ok {
		layout.Replication, err = strconv.Atoi(text)
		if err != nil || layout.Replication < 1 || layout.Replication > dfs.MaxReplication {
			return layout, p.invalid(ReplicationKey, fmt.Sprintf("a number from 1 to %d", dfs.MaxReplication))
		}
	}
	if text, ok := p.Get(BlockSizeKey); ok {
		var size conf.Size
		if size.UnmarshalText([]byte(text)) != nil || !dfs.ValidChunkSize(int64(size)) {
			return layout, p.invalid(BlockSizeKey, "a power of two from 1m to 1g")
		}
		layout.ChunkSize = int64(size)
	}
	return layout, nil
}

// WantsMD5 reports whether checksums are to be HDFS's MD5 of MD5s of CRCs, not the composite CRC.
func (p Properties) WantsMD5() (bool, error) {
	switch text, _ := p.Get(ChecksumModeKey); strings.ToUpper(text) {
	case "", "COMPOSITE_CRC":
		return false, nil
	case "MD5MD5CRC":
		return true, nil
	}
	return false, p.invalid(ChecksumModeKey, "COMPOSITE_CRC or MD5MD5CRC")
}

// Umask returns the umask, or otherwise if it is not set. The value is octal, or lists the allowed
// permissions as in u=rwx,g=rx,o=.
func (p Properties) Umask(otherwise fs.FileMode) (fs.FileMode, error) {
	text, ok := p.Get(UmaskKey)
	if !ok {
		return otherwise, nil
	}
	if mask, err := strconv.ParseUint(text, 8, 9); err == nil {
		return fs.FileMode(mask), nil
	}
	bits := map[rune]fs.FileMode{'u': 0o700, 'g': 0o070, 'o': 0o007, 'a': 0o777, 'r': 0o444, 'w': 0o222, 'x': 0o111}
	union := func(letters string) (all fs.FileMode) {
		for _, letter := range letters {
			all |= bits[letter]
		}
		return all
	}
	mask := fs.ModePerm
	for clause := range strings.SplitSeq(text, ",") {
		who, allowed, ok := strings.Cut(strings.TrimSpace(clause), "=")
		if !ok || who == "" || strings.Trim(who, "ugoa") != "" || strings.Trim(allowed, "rwx-") != "" {
			return 0, p.invalid(UmaskKey, "a mask such as 022 or u=rwx,g=rx,o=")
		}
		mask = (mask | union(who)) &^ (union(who) & union(allowed))
	}
	return mask, nil
}

// isNameService reports whether a URI names the current cluster, in the way that HDFS names a pair
// of NameNodes: it is an hdfs:// URI without a port, and fs.defaultFS has the same name.
func (p Properties) isNameService(uri string) bool {
	defaultFS, _ := p.Get(DefaultFSKey)
	own, _, _ := SplitURI(defaultFS)
	name, _, _ := SplitURI(uri)
	return isHDFS(uri) && !strings.ContainsAny(name, ":,") && strings.EqualFold(name, own)
}
