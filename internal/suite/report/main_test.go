package main

import (
	"io"
	"strings"
	"testing"

	"dfs/internal/suite"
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
	if err := summarize(strings.NewReader(events), &got, coverage{}); err != nil || got.String() != want {
		t.Errorf("error %v, output:\n%s\nwant:\n%s", err, got.String(), want)
	}
}

func TestCoverage(t *testing.T) {
	const events = `{"Action":"pass","Package":"a","Test":"TestFull"}
{"Action":"skip","Package":"a","Test":"TestPartly/long"}
{"Action":"pass","Package":"a","Test":"TestPartly"}
{"Action":"output","Package":"a","Test":"TestScaled/part","Output":"a_test.go:1: ` + suite.Reduced + `"}
{"Action":"pass","Package":"a","Test":"TestScaled"}
{"Action":"skip","Package":"a","Test":"TestLongInOnePackage"}
{"Action":"pass","Package":"b","Test":"TestLongInOnePackage"}
{"Action":"pass","Package":"b","Test":"TestAnother"}
`
	ran := coverage{}
	if err := summarize(strings.NewReader(events), io.Discard, ran); err != nil || ran.pattern() != "^(TestAnother|TestFull)$" {
		t.Errorf("error %v, pattern %s", err, ran.pattern())
	}
}
