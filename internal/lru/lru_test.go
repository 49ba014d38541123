package lru

import (
	"slices"
	"testing"
)

func TestOrderOfUse(t *testing.T) {
	var m Map[string, int]
	check := func(after string, want ...int) {
		t.Helper()
		if got := slices.Collect(m.Values()); !slices.Equal(got, want) || m.Len() != len(want) || m.Oldest() != append(want, 0)[0] {
			t.Fatalf("after %s: %v, length %d, oldest %d; want %v", after, got, m.Len(), m.Oldest(), want)
		}
	}
	check("nothing")
	m.Put("a", 1)
	m.Put("b", 2)
	m.Put("c", 3)
	if m.Peek("a") != 1 || m.Use("b") != 2 || m.Peek("x") != 0 || m.Use("x") != 0 {
		t.Fatal("a lookup returned a wrong value")
	}
	check("lookups", 1, 3, 2)
	m.Put("a", 4)
	check("a replacement", 3, 2, 4)
	m.Delete("c")
	m.Delete("x")
	check("deletions", 2, 4)
	m.PutWithin(2, "d", 6)
	check("an insertion at the limit", 4, 6)
	m.Clear()
	m.Put("b", 5)
	check("Clear", 5)
}
