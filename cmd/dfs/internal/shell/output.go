package shell

import (
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"dfs/cmd/dfs/internal/cli"
)

// Text prepares an untrusted string for standard output. A pipe or file gets the raw bytes, except
// in reports and with ls -q.
func (sh *Shell) Text(s string) string {
	switch {
	case sh.Verb.Report:
		return cli.Escaped(s)
	case sh.Env.OutIsTerminal || sh.Plain:
		return cli.Printable(s)
	}
	return s
}

// Printf prints on standard output, and passes each string argument through Text.
func (sh *Shell) Printf(format string, args ...any) {
	fmt.Fprintf(sh.Out, format, cli.Shown(args, sh.Text)...)
}

// PrintLine is Printf for concurrent use, and adds a newline. A terminal gets the line immediately.
func (sh *Shell) PrintLine(format string, args ...any) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.Printf(format+"\n", args...)
	if sh.Env.OutIsTerminal {
		sh.Out.Flush() // Run reports a failed flush
	}
}

// PrintJSON writes v as one line on standard output.
func (sh *Shell) PrintJSON(v any) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	cli.EncodeJSON(sh.Out, v, "")
}

// SetMessages redirects messages.
func (sh *Shell) SetMessages(w io.Writer) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.messages = w
}

// InfoRow is one inode as --json prints it; a documented format. Sizes are in bytes, times in RFC 3339.
type InfoRow struct {
	Path        string `json:"path"`
	PathBytes   []byte `json:"path_base64,omitempty"` // only if the path is not valid UTF-8
	Type        string `json:"type"`
	Mode        string `json:"mode"`
	Permission  string `json:"permission"`
	Owner       string `json:"owner"`
	Group       string `json:"group"`
	UID         uint32 `json:"uid"`
	GID         uint32 `json:"gid"`
	Length      int64  `json:"length"`
	LengthBound bool   `json:"length_is_bound,omitempty"` // length is a lower bound
	Replication int    `json:"replication"`
	ChunkSize   int64  `json:"chunk_size"`
	Links       uint32 `json:"links"`
	Inode       uint64 `json:"inode"`
	Inline      bool   `json:"inline"`
	Modified    string `json:"modified"`
	Accessed    string `json:"accessed"`
	ACL         bool   `json:"acl,omitempty"` // the inode has an access or default ACL
	Target      string `json:"target,omitempty"`
}

// InfoJSON returns what --json prints about an operand that exists.
func (sh *Shell) InfoJSON(o Operand) InfoRow {
	i := o.Info
	row := InfoRow{
		Path: o.Shown, Type: cli.TypeWord(i.Mode), Mode: fmt.Sprintf("%04o", cli.ModeBits(i.Mode)), Permission: cli.ModeText(i.Mode),
		Owner: sh.Env.Names.User(i.UID), Group: sh.Env.Names.Group(i.GID), UID: i.UID, GID: i.GID,
		Links: i.Nlink, Inode: uint64(sh.FS.Inodes().LiveInode(i.Inode)), Inline: i.Inline, Target: i.Target, ACL: i.HasACL(),
		Modified: i.Mtime.UTC().Format(time.RFC3339Nano), Accessed: i.Atime.UTC().Format(time.RFC3339Nano),
	}
	if !utf8.ValidString(o.Shown) {
		row.PathBytes = []byte(o.Shown)
	}
	if i.Mode.IsRegular() {
		row.Length, row.LengthBound, row.Replication, row.ChunkSize = i.Size, i.SizeIsBound, i.Replication, i.ChunkSize
	}
	return row
}

// Object is a line of --json.
type Object map[string]any

// WithPath adds a path, and also its bytes if it is not valid UTF-8.
func (o Object) WithPath(key, path string) Object {
	if o[key] = path; !utf8.ValidString(path) {
		o[key+"_base64"] = []byte(path)
	}
	return o
}

// LocalTime formats a time in the user's zone.
func (sh *Shell) LocalTime(t time.Time) string { return t.In(sh.Env.Zone).Format(time.DateTime) }
