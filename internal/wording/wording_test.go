package wording

import (
	"io/fs"
	"testing"
	"time"
)

func TestWording(t *testing.T) {
	for _, c := range [][2]string{
		{Size(0), "0 B"},
		{Size(999), "999 B"},
		{Size(1000), "1 KiB"},
		{Size(1536), "1.5 KiB"},
		{Size(149<<20 + 5), "149 MiB"},
		{Size(1<<63 - 1), "8 EiB"},
		{Takes(80 * time.Microsecond), "80 µs"},
		{Takes(3140 * time.Microsecond), "3.1 ms"},
		{Takes(2 * time.Second), "2 s"},
		{Count(1, "chunk"), "1 chunk"},
		{Count(1204, "chunk"), "1204 chunks"},
		{Capital("über"), "Über"},
		{Capital("\xff"), "\xff"},
		{Permissions(fs.ModeDir | fs.ModeSticky | fs.ModeSetgid | 0o767), "rwxrwSrwt"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}
