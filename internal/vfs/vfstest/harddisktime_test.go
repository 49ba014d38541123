package vfstest

import (
	"runtime"
	"testing"
)

func TestTakeTimeRefusesUnknownFunctions(t *testing.T) {
	d := NewHardDisk(NewMem())
	d.TakeTime(1, "."+t.Name())
	defer func() {
		if recover() == nil && runtime.GOOS == "linux" {
			t.Error("TakeTime accepts a part of a name")
		}
	}()
	d.TakeTime(1, ".TestTakeTimeRefuses")
}
