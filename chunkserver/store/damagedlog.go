package store

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
)

// headerRepair merges a log with damaged headers into one layer for each pinned state and one for
// the present. The index says what the damage may hide: which mutations the log has, and where its
// pinned states end.
type headerRepair struct {
	log  *logFile
	x    *index
	opts HeaderSources

	layers   []partialLayer
	ahead    []pinnedState // those whose end has not been passed
	seq      dfs.Seq       // of the last mutation that was merged
	borrowed bool          // as in timeline
}

// partialLayer is a layer that may have unknown extents.
type partialLayer struct {
	layer
	resized bool // it may have a truncation, so its length says nothing about the layer before
}

func newHeaderRepair(log *logFile, x *index, opts HeaderSources) *headerRepair {
	return &headerRepair{log: log, x: x, opts: opts, layers: make([]partialLayer, 1), ahead: x.pinned, seq: x.baseSeq}
}

func (h *headerRepair) top() *partialLayer { return &h.layers[len(h.layers)-1] }

// mergeLog merges the base and all mutations.
func (h *headerRepair) mergeLog() error {
	if err := h.mergeBase(); err != nil {
		return err
	}
	var g gap
	var failure error
	at := h.x.baseEnd
	err := h.log.eachIntact(at, h.x.end, func(r record) bool {
		g.add(at, r.logOff)
		if at = r.end(); h.x.hasMutation(&r) && r.seq > h.seq {
			g.after = r
			if failure = h.mergeGap(&g, r.seq-1); failure != nil {
				return false
			}
			h.merge(&r)
			h.seq, g = r.seq, gap{before: r}
		}
		return true
	})
	if err := cmp.Or(err, failure); err != nil {
		return err
	}
	g.add(at, h.x.end)
	return h.mergeGap(&g, h.x.lastSeq)
}

// gap is the damaged part of a log between two intact mutations.
type gap struct {
	from, end     int64  // in the log
	before, after record // zero if there is none
}

// add extends the gap to include [from, end), unless that is empty.
func (g *gap) add(from, end int64) {
	if from < end {
		g.from, g.end = cmp.Or(g.from, from), end
	}
}

// merge applies a record whose header is known.
func (h *headerRepair) merge(r *record) {
	h.splitBefore(r.firstVersion(), r.logOff)
	y := h.top()
	if y.apply(r); r.typ == recTruncate || r.typ == recLayer {
		y.mayBeShorter, y.resized = false, true
	}
}

// splitBefore begins a layer if a pin precedes a change with the given effective version.
func (h *headerRepair) splitBefore(first dfs.Version, logOff int64) {
	if y := h.top(); h.x.pins.between(y.last, first) {
		next := layer{first: first, last: y.last, length: y.length, logOff: logOff, mayBeShorter: y.mayBeShorter}
		h.layers = append(h.layers, partialLayer{layer: next})
	}
	for len(h.ahead) > 0 && h.ahead[0].next <= first {
		h.ahead = h.ahead[1:]
	}
}

// forget makes [off, end) unknown, up to the layer's length.
func (y *layer) forget(off, end int64) {
	if end = min(end, y.length); off < end {
		y.extents.insert(unknownExtent(off, end))
	}
}

// mergeGap merges the mutations up to last, whose headers were in a gap.
func (h *headerRepair) mergeGap(g *gap, last dfs.Seq) error {
	if last == h.seq {
		return nil
	}
	headers, err := h.fetchHeaders(last)
	if err != nil {
		return err
	}
	complete := len(headers) == int(last-h.seq)
	if !complete && h.mergeLiveWrites(g, last) {
		return nil
	}
	size := int64(0)
	for _, r := range headers {
		size += r.end() - r.logOff
	}
	placed := complete && size == g.end-g.from // Only then are the positions of the payloads certain.
	for at := g.from; h.seq < last; {
		h.seq++
		r, found := headers[h.seq]
		r.logOff = at
		switch version := h.x.versionOf(h.seq); {
		case !found:
			h.mergeUnknown(version, version)
		case placed:
			h.merge(&r)
			at = r.end()
		case r.typ != recWrite:
			h.merge(&r)
		default:
			h.mergeUnknownWrite(r.firstVersion(), at, r.off, r.rangeEnd())
		}
	}
	return nil
}

// mergeUnknownWrite merges a write whose bytes are unknown, but lie in [off, end).
func (h *headerRepair) mergeUnknownWrite(version dfs.Version, logOff, off, end int64) {
	h.splitBefore(version, logOff)
	y := h.top()
	y.last, y.length = max(y.last, version), max(y.length, end)
	y.forget(off, end)
}

// mergeLiveWrites merges the mutations of a gap, up to last, if the index shows that they are
// writes. It reports whether it has.
func (h *headerRepair) mergeLiveWrites(g *gap, last dfs.Seq) bool {
	version := h.x.versionOf(last)
	off, end, reached := h.x.writesIn(g, last-h.seq)
	if reached == 0 || version != h.x.versionOf(h.seq+1) {
		return false
	}
	if len(h.ahead) > 0 && h.ahead[0].end >= g.end { // A seed belongs to snapshots below its version.
		version = min(version, h.ahead[0].last)
	}
	end = min(end, max(reached, h.opts.ChunkSize))
	doubtful := end > max(reached, h.top().length)
	h.mergeUnknownWrite(version, g.from, off, end)
	h.top().mayBeShorter, h.seq = h.top().mayBeShorter || doubtful, last
	return true
}

// writesIn returns a range of the chunk that contains all that the n mutations of a gap have
// changed, and an offset that they are known to have reached. That is 0 unless they belong to a
// live run, or are one write that is at least partly live.
func (x *index) writesIn(g *gap, n dfs.Seq) (off, end, reached int64) {
	for e := range x.extents.all() {
		switch {
		case e.isRun() && e.pos <= g.from && g.end <= e.runEnd:
			off, end = e.recOff, e.recEnd
			if g.before.logOff >= e.pos {
				off = g.before.rangeEnd()
			}
			if g.after.typ == recWrite && g.after.logOff < e.runEnd {
				end = g.after.off
			}
			return off, end, end
		case !e.isRun() && n == 1 && g.from <= e.pos && e.pos < g.end:
			off, end = max(0, e.recOff-(e.pos-g.from-recordHeaderSize)), e.recOff+g.end-e.pos
			reached = max(reached, e.recEnd)
		}
	}
	return off, end, reached
}

// fetchHeaders returns what the other replicas have of the next mutations, up to last.
func (h *headerRepair) fetchHeaders(last dfs.Seq) (map[dfs.Seq]record, error) {
	headers := map[dfs.Seq]record{}
	for after := h.seq; after < last; after += MaxHeaders {
		upTo, before := min(last, after+MaxHeaders), len(headers)
		replies, unanswered := h.opts.Headers(after, upTo)
		for _, reply := range replies {
			list, err := h.log.parseHeaders(reply)
			if err != nil {
				return nil, err
			}
			for _, r := range list {
				if after < r.seq && r.seq <= upTo && h.x.hasMutation(&r) {
					headers[r.seq], h.borrowed = r, true
				}
			}
		}
		if unanswered != nil && len(headers)-before < int(upTo-after) {
			return nil, unanswered
		}
	}
	return headers, nil
}

// mergeUnknown merges changes of which nothing is known. They pass the end of each pinned state
// whose next change has at most the version passed, and have at most the version highest.
func (h *headerRepair) mergeUnknown(passed, highest dfs.Version) {
	for len(h.ahead) > 0 && h.ahead[0].next <= passed {
		s := h.ahead[0]
		if h.top().last < s.last {
			h.forgetState(s.last)
		}
		h.splitBefore(s.next, s.end)
	}
	h.forgetState(highest)
}

// forgetState makes the bytes and the length of the last layer unknown, after a change that has at
// most the version highest.
func (h *headerRepair) forgetState(highest dfs.Version) {
	y := h.top()
	if y.last = min(highest, h.x.newest); len(h.ahead) > 0 {
		y.last = min(highest, h.ahead[0].last)
	}
	y.length, y.mayBeShorter, y.resized = max(y.length, h.opts.ChunkSize), true, true
	y.forget(0, y.length)
}

// mergeBase merges the base. Each replica has made its own, so no other has its headers.
func (h *headerRepair) mergeBase() error {
	if h.x.baseSeq == 0 {
		return nil
	}
	var intact []record
	err := h.log.eachIntact(fileHeaderSize, h.x.baseEnd, func(r record) bool {
		if r.typ == recBase {
			base := newIndex(&h.log.head)
			if h.log.readBase(&r, base) != nil {
				return true
			}
			h.top().last, h.top().length = base.newest, base.length
		}
		intact = append(intact, r)
		return true
	})
	if err != nil {
		return err
	}
	onlyRanges := h.x.lacksOnlyRanges(intact)
	before, at, layers := record{}, int64(fileHeaderSize), 0
	for _, r := range append(intact, record{logOff: h.x.baseEnd}) {
		switch {
		case r.logOff == at:
		case onlyRanges:
			h.forgetBetween(&before, &r, layers <= 1)
		default:
			h.mergeUnknownLayers(at, r.logOff)
		}
		if r.typ == recLayer {
			layers++
		}
		h.merge(&r)
		before, at = r, r.end()
	}
	return nil
}

// lacksOnlyRanges reports whether all records of the base, apart from the given ones, are extents
// or holes. Any other record would have added a header to the base's overhead.
func (x *index) lacksOnlyRanges(intact []record) bool {
	size, overhead, ranges := x.baseEnd-fileHeaderSize, x.baseOverhead, int64(x.baseExt)
	for _, r := range intact {
		size, overhead = size-(r.end()-r.logOff), overhead-r.headerLen()
		if r.typ.hasState() {
			overhead -= int64(r.payloadLen)
		}
		if r.typ == recExtent || r.typ == recHole {
			ranges--
		}
	}
	leastCRCs := int64(dfs.BlockPieces(0, size-overhead))
	return overhead-ranges*recordHeaderSize-4*leastCRCs < recordHeaderSize
}

// forgetBetween merges the damaged extents and holes between two records of a base. A layer begins
// with its holes, unless it is the first, and its extents follow in ascending order.
func (h *headerRepair) forgetBetween(before, after *record, firstLayer bool) {
	off, end := int64(0), int64(dfs.MaxChunkSize)
	if before.typ == recExtent {
		off = before.rangeEnd()
	}
	if after.typ == recExtent && (before.typ == recExtent || firstLayer) {
		end = after.off
	}
	h.top().forget(off, end)
}

// mergeUnknownLayers merges a damaged part of the base that may have had any records.
func (h *headerRepair) mergeUnknownLayers(from, end int64) {
	highest := h.x.versionOf(h.x.baseSeq)
	if !slices.ContainsFunc(h.ahead, func(s pinnedState) bool { return s.end == from }) {
		h.forgetState(highest)
	}
	passed := dfs.Version(0)
	for _, s := range h.ahead {
		if s.end < end {
			passed = s.next
		}
	}
	h.mergeUnknown(passed, highest)
}
