package main

import (
	"fmt"
	"io"
	"time"
	"unicode/utf8"
)

// text prepares an untrusted string for standard output. A pipe or file gets the raw bytes, except
// in reports and with ls -q.
func (sh *shell) text(s string) string {
	switch {
	case sh.verb.report:
		return escaped(s)
	case sh.env.outIsTerminal || sh.plain:
		return printable(s)
	}
	return s
}

// printf prints on standard output, and passes each string argument through sh.text.
func (sh *shell) printf(format string, args ...any) {
	fmt.Fprintf(sh.out, format, shown(args, sh.text)...)
}

// printJSON writes v as one line on standard output.
func (sh *shell) printJSON(v any) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	encodeJSON(sh.out, v, "")
}

// setMessages redirects messages.
func (sh *shell) setMessages(w io.Writer) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.messages = w
}

// infoRow is one inode as --json prints it; a documented format. Sizes are in bytes, times in RFC 3339.
type infoRow struct {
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

func (sh *shell) infoJSON(o operand) infoRow {
	i := o.info
	row := infoRow{
		Path: o.shown, Type: typeWord(i.Mode), Mode: fmt.Sprintf("%04o", modeBits(i.Mode)), Permission: modeText(i.Mode),
		Owner: sh.env.names.User(i.UID), Group: sh.env.names.Group(i.GID), UID: i.UID, GID: i.GID,
		Links: i.Nlink, Inode: uint64(i.Inode), Inline: i.Inline, Target: i.Target, ACL: i.hasACL(),
		Modified: i.Mtime.UTC().Format(time.RFC3339Nano), Accessed: i.Atime.UTC().Format(time.RFC3339Nano),
	}
	if !utf8.ValidString(o.shown) {
		row.PathBytes = []byte(o.shown)
	}
	if i.Mode.IsRegular() {
		row.Length, row.LengthBound, row.Replication, row.ChunkSize = i.Size, i.SizeIsBound, i.Replication, i.ChunkSize
	}
	return row
}
