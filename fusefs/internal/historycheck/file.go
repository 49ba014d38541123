package historycheck

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
)

// On ext4 a read is not atomic with respect to a write. So each byte is judged by itself: it must
// come from a change that had begun when the read ended, and that no other had replaced when the
// read began. Once two concurrent changes have ended, all reads must agree on their order.

// unplaced is the offset of an append that no read has seen.
const unplaced = -1

// value is what a change has put into one record.
type value struct {
	by         *Call
	data       []byte // nil if a truncation has removed the record
	replacedAt int64
}

// file is the history of a file.
type file struct {
	calls   []*Call            // by their beginning
	changes []*Call            // the successful writes, appends and truncations among them
	values  map[int64][]*value // by offset; filled on demand
	shown   []*Call            // the lengths that the file has had at least, as calls of Stat
	faults  []Fault
}

// CheckFile returns the faults in the history of a file that was empty at first. The first call
// must fill it, and the last must read all of it. CheckFile sets the offsets of the appends.
func CheckFile(calls []*Call) []Fault {
	f := &file{calls: byBeginning(calls), values: map[int64][]*value{}}
	f.changes = []*Call{{Kind: Truncate, Begin: math.MinInt64, End: math.MinInt64}}
	for _, c := range f.calls {
		if c.Errno == 0 && (c.Kind == Write || c.Kind == Append || c.Kind == Truncate) {
			f.changes = append(f.changes, c)
		}
	}
	f.placeAppends()
	for _, c := range f.calls {
		switch {
		case c.Errno != 0:
			f.report(c, "", "it has failed")
		case c.Repeated:
			f.report(c, f.excuseInterruption(c), "it was interrupted")
		case c.Kind == Read:
			f.checkRead(c)
		case c.Kind == Stat, c.Kind == Seek:
			f.checkLength(c, c.Length, c.Length)
		case c.Kind == Append:
			f.checkAppend(c)
		case c.Kind == Hold:
			f.checkLock(c)
		}
	}
	return f.faults
}

func byBeginning(calls []*Call) []*Call {
	return slices.SortedStableFunc(slices.Values(calls), func(a, b *Call) int { return cmp.Compare(a.Begin, b.Begin) })
}

func (f *file) report(c *Call, e Exception, format string, args ...any) {
	f.faults = append(f.faults, Fault{c, fmt.Sprintf(format, args...), e})
}

// placeAppends gives each append the offset at which the last read has found one of its records.
func (f *file) placeAppends() {
	type part struct {
		of *Call
		at int64
	}
	parts := map[string]part{}
	for _, c := range f.changes {
		if c.Kind == Append {
			c.Offset = unplaced
			for at, data := int64(0), Content(c.ID, c.Length); at < c.Length; at += Record {
				parts[string(data[at:at+Record])] = part{c, at}
			}
		}
	}
	for _, c := range f.calls {
		for at := int64(0); at+Record <= int64(len(c.Data)); at += Record {
			if p, ok := parts[string(c.Data[at:at+Record])]; ok {
				p.of.Offset = c.Offset + at - p.at
			}
		}
	}
}

// valuesAt returns all values that the record at an offset may have had.
func (f *file) valuesAt(offset int64) []*value {
	values, ok := f.values[offset]
	if ok {
		return values
	}
	for _, c := range f.changes {
		switch {
		case c.Kind == Truncate:
			if c.Length <= offset {
				values = append(values, &value{by: c})
			}
		case c.Offset == unplaced: // A read may have seen a part of a record.
			for data := range slices.Chunk(Content(c.ID, c.Length), Record) {
				values = append(values, &value{by: c, data: data})
			}
		case c.Offset <= offset && offset < c.Offset+c.Length:
			values = append(values, &value{by: c, data: Content(c.ID, c.Length)[offset-c.Offset:][:Record]})
		}
	}
	for _, v := range values {
		v.replacedAt = math.MaxInt64
		for _, later := range values {
			if later.by.Begin > v.by.End && later.by.Offset != unplaced {
				v.replacedAt = min(v.replacedAt, later.by.End)
			}
		}
	}
	f.values[offset] = values
	return values
}

func (f *file) checkRead(c *Call) {
	offset := c.Offset
	for data := range slices.Chunk(c.Data, Record) {
		if wrong := f.wrongBytes(c, offset, data); len(wrong) > 0 {
			zeros, exception := bytes.Count(wrong, []byte{0}), Exception("")
			if zeros == len(wrong) {
				exception = f.excuseZeros(c, offset)
			}
			f.report(c, exception, "the record at %d has %d wrong bytes, of which %d are zeros", offset, len(wrong), zeros)
			if exception == "" {
				return
			}
		}
		offset += Record
	}
	switch end := c.Offset + int64(len(c.Data)); {
	case len(c.Data) == 0:
		f.checkLength(c, 0, end)
	case int64(len(c.Data)) < c.Length:
		f.checkLength(c, end, end)
	default:
		f.checkLength(c, end, math.MaxInt64)
	}
}

// wrongBytes returns the bytes of one record of a read that no change explains.
func (f *file) wrongBytes(read *Call, offset int64, data []byte) (wrong []byte) {
	var possible []*value
	for _, v := range f.valuesAt(offset) {
		if v.by.Begin <= read.End && v.replacedAt >= read.Begin {
			possible = append(possible, v)
		}
	}
	if i := slices.IndexFunc(possible, func(v *value) bool { return bytes.Equal(v.data, data) }); i >= 0 {
		for _, v := range possible {
			if v != possible[i] && max(v.by.End, possible[i].by.End) < read.Begin {
				v.replacedAt = min(v.replacedAt, read.End)
			}
		}
		return nil
	}
	zeros := slices.ContainsFunc(possible, func(v *value) bool { return v.data == nil && f.readsAsZeros(read, offset, v) })
	for i, b := range data {
		if (b != 0 || !zeros) && !slices.ContainsFunc(possible, func(v *value) bool { return v.data != nil && v.data[i] == b }) {
			wrong = append(wrong, b)
		}
	}
	return wrong
}

// readsAsZeros reports whether a removed record is being truncated, or may have become a hole.
func (f *file) readsAsZeros(read *Call, offset int64, removed *value) bool {
	return removed.by.Overlaps(read) || slices.ContainsFunc(f.changes, func(c *Call) bool {
		return c.skips(offset) && c.End >= removed.by.Begin && c.Begin <= min(read.End, removed.replacedAt)
	})
}

// checkLength judges a call that has found the file's length within two bounds.
func (f *file) checkLength(c *Call, least, most int64) {
	switch {
	case least > 0 && !f.mayHave(c, least-1):
		f.report(c, f.excuseOldEnd(c, least-1), "the file was shorter than %d", least)
	case !f.mayLack(c, most):
		f.report(c, "", "the file was longer than %d", most)
	case f.excuseOldEnd(c, least-1) != "":
	case !slices.ContainsFunc(f.changes, func(t *Call) bool { return t.Kind == Truncate && t.Overlaps(c) }):
		f.shown = append(f.shown, &Call{Kind: Stat, Begin: c.Begin, End: c.End, Length: least})
	}
}

// makes reports whether the file certainly has the byte at an offset right after a call.
func (c *Call) makes(offset int64) bool { return c.Offset != unplaced && c.Offset+c.Length > offset }

// removes reports whether it certainly lacks that byte then.
func (c *Call) removes(offset int64) bool { return c.Kind == Truncate && c.Length <= offset }

// skips reports whether a call leaves a hole at an offset, if the file has ended before it.
func (c *Call) skips(offset int64) bool {
	return c.Kind == Write && c.Offset > offset || c.Kind == Truncate && c.Length > offset
}

// mayHave reports whether the byte at an offset may have existed during a call.
func (f *file) mayHave(during *Call, offset int64) bool {
	since := lastBegun(f.changes, during, func(c *Call) bool { return c.removes(offset) })
	return slices.ContainsFunc(f.changes, func(c *Call) bool {
		return c != during && (c.makes(offset) || c.Offset == unplaced) && c.Begin <= during.End && c.End >= since
	})
}

// mayLack reports whether it may have been beyond the end.
func (f *file) mayLack(during *Call, offset int64) bool {
	makes := func(c *Call) bool { return c.makes(offset) }
	since := max(lastBegun(f.changes, during, makes), lastBegun(f.shown, during, makes))
	return slices.ContainsFunc(f.changes, func(c *Call) bool { return c.removes(offset) && c.Begin <= during.End && c.End >= since })
}

// lastBegun returns the latest beginning of a matching call that has ended before another.
func lastBegun(calls []*Call, before *Call, match func(*Call) bool) int64 {
	for _, c := range slices.Backward(calls) {
		if c.End < before.Begin && match(c) {
			return c.Begin
		}
	}
	return math.MinInt64
}

func (f *file) checkAppend(c *Call) {
	if c.Offset != unplaced {
		f.checkLength(c, c.Offset, c.Offset)
		return
	}
	mayReplace := func(other *Call) bool {
		return other.End >= c.Begin && (other.Kind == Truncate || other.Kind == Write && f.mayLack(c, other.Offset+other.Length-1))
	}
	if !slices.ContainsFunc(f.changes, mayReplace) {
		f.report(c, "", "it is lost")
	}
}

func (f *file) checkLock(c *Call) {
	for _, other := range f.calls {
		if other != c && (other.Kind == Hold || other.Kind == Share) && other.Overlaps(c) {
			f.report(c, "", "program %d had a lock too", other.Program)
		}
	}
}
