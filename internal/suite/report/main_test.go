package main

import (
	"strings"
	"testing"
)

func TestSummarize(t *testing.T) {
	const events = `{"Action":"output","Package":"a","Test":"TestQuiet","Output":"not wanted\n"}
{"Action":"pass","Package":"a","Test":"TestQuiet","Elapsed":0.5}
{"Action":"pass","Package":"a","Test":"TestSlow/part","Elapsed":2}
{"Action":"pass","Package":"a","Test":"TestSlow","Elapsed":3}
{"Action":"skip","Package":"a","Test":"TestLong"}
{"Action":"pass","Package":"a","Elapsed":3.5}
{"Action":"output","Package":"b","Test":"TestBad/part","Output":"wrong answer\n"}
{"Action":"fail","Package":"b","Test":"TestBad"}
{"Action":"output","Package":"b","Test":"TestPanics","Output":"panic: oops\n"}
{"Action":"output","Package":"b","Output":"FAIL b\n"}
{"Action":"fail","Package":"b"}
{"Action":"build-output","Output":"c.go:1: syntax error\n"}
`
	const want = `ok    a                                      3.5s
panic: oops
wrong answer
FAIL b
c.go:1: syntax error

2 tests passed and 1 were skipped. The slowest:
   3.0s  a TestSlow
   0.5s  a TestQuiet
`
	var got strings.Builder
	if err := summarize(strings.NewReader(events), &got); err != nil || got.String() != want {
		t.Errorf("error %v, output:\n%s\nwant:\n%s", err, got.String(), want)
	}
}
