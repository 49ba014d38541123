package kcache

import (
	"math"
	"os"
)

// Span is the bytes [From, To) of a file.
type Span struct{ From, To int64 }

// WholeFile returns the span of all bytes.
func WholeFile() Span { return Span{0, math.MaxInt64} }

// Empty reports whether the span has no bytes.
func (s Span) Empty() bool { return s.From >= s.To }

// pages widens a span to whole pages. An empty span inside a page becomes that page.
func (s Span) pages() Span {
	page := int64(os.Getpagesize())
	return Span{s.From / page * page, (s.To + page - 1) / page * page}
}

// paddedPage returns the page that is padded with zeros if a file has a length.
func paddedPage(length int64) Span { return Span{length, length}.pages() }

// join returns the smallest span that contains both.
func (s Span) join(other Span) Span {
	switch {
	case s.Empty():
		return other
	case other.Empty():
		return s
	}
	return Span{min(s.From, other.From), max(s.To, other.To)}
}

// within returns the common bytes of both.
func (s Span) within(other Span) Span { return Span{max(s.From, other.From), min(s.To, other.To)} }

// without returns the smallest span that contains the bytes outside other.
func (s Span) without(other Span) Span {
	if other.Empty() {
		return s
	}
	return Span{s.From, min(s.To, other.From)}.join(Span{max(s.From, other.To), s.To})
}
