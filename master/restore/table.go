package restore

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/rebuild"
)

// rowsPerBlock is the number of chunks in one block of a table.
const rowsPerBlock = 4096

// The flags of a row.
const (
	flagWritten = 1 << iota
	flagStale
	flagPinned
	flagCoded
)

// table stores what the inventory found for each chunk of the backup. It keeps one block in memory,
// so lookups are fast in ascending order. It is not safe for concurrent use.
type table struct {
	scratch *Scratch
	count   int64
	blocks  []block
	firsts  []dfs.ChunkID // the first id of each block
	pending varints       // the rows of the block that is being filled

	// Rows refer to servers by their position in servers, which is shorter than an id.
	servers   []dfs.ServerID
	positions map[dfs.ServerID]uint64

	loaded int           // the block that ids and rows are of, if they are not empty
	ids    []dfs.ChunkID // ascending
	rows   []rebuild.Found
}

func newTable(s *Scratch) *table { return &table{scratch: s, positions: map[dfs.ServerID]uint64{}} }

// add appends a chunk, whose id must be greater than all before.
func (t *table) add(id dfs.ChunkID, f rebuild.Found) error {
	if len(t.pending) == 0 {
		t.firsts = append(t.firsts, id)
	}
	flags := uint64(0)
	if f.Written {
		flags |= flagWritten
	}
	if f.Stale {
		flags |= flagStale
	}
	if f.Pinned {
		flags |= flagPinned
	}
	if f.Stripe != nil {
		flags |= flagCoded
	}
	t.pending.put(uint64(id-t.firsts[len(t.firsts)-1]), uint64(f.Length), uint64(f.WrittenAt), uint64(f.TruncatedAt), flags)
	t.putServers(f.Replicas)
	t.putServers(f.Joining)
	if f.Stripe != nil {
		putStripe(&t.pending, f.Stripe)
	}
	if t.count++; t.count%rowsPerBlock == 0 {
		return t.flush()
	}
	return nil
}

func (t *table) putServers(list []dfs.ServerID) {
	t.pending.put(uint64(len(list)))
	for _, id := range list {
		at, ok := t.positions[id]
		if !ok {
			at = uint64(len(t.servers))
			t.positions[id], t.servers = at, append(t.servers, id)
		}
		t.pending.put(at)
	}
}

// putStripe appends the fields of a stripe that its row does not have.
func putStripe(data *varints, s *chunks.Stripe) {
	data.put(uint64(s.ID&^dfs.StripeBit), uint64(s.Code.Data), uint64(s.FragmentBytes), uint64(s.StateBytes), uint64(s.Last.Seq), uint64(s.Newest))
	for _, crc := range s.CRCs {
		data.put(uint64(crc))
	}
}

// takeStripe is the inverse of putStripe.
func takeStripe(data *varints, row *rebuild.Found) *chunks.Stripe {
	id, k, fragmentBytes, stateBytes, seq, newest := data.take(), int(data.take()), data.take(), data.take(), data.take(), data.take()
	s := &chunks.Stripe{
		ID: dfs.ChunkID(id) | dfs.StripeBit, Code: dfs.Code{Data: k, Parity: len(row.Replicas) - k},
		FragmentBytes: int64(fragmentBytes), StateBytes: int64(stateBytes), Length: row.Length,
		Last: chunks.Mutation{Version: row.WrittenAt, Seq: dfs.Seq(seq)}, TruncateVersion: row.TruncatedAt, Newest: dfs.Version(newest),
	}
	for range row.Replicas {
		s.CRCs = append(s.CRCs, uint32(data.take()))
	}
	return s
}

// flush writes the pending rows. It must be called between the last add and the first find.
func (t *table) flush() error {
	if len(t.pending) == 0 {
		return nil
	}
	b, err := t.scratch.write(t.pending)
	t.blocks, t.pending = append(t.blocks, b), t.pending[:0]
	return err
}

// find implements rebuild.Restoration.Find.
func (t *table) find(id dfs.ChunkID) (rebuild.Found, bool, error) {
	n, exact := slices.BinarySearch(t.firsts, id)
	if !exact {
		n--
	}
	if n < 0 {
		return rebuild.Found{}, false, nil
	}
	if n != t.loaded || len(t.ids) == 0 {
		if err := t.load(n); err != nil {
			return rebuild.Found{}, false, err
		}
	}
	i, ok := slices.BinarySearch(t.ids, id)
	if !ok {
		return rebuild.Found{}, false, nil
	}
	return t.rows[i], true, nil
}

func (t *table) load(n int) error {
	data, err := t.scratch.read(t.blocks[n])
	if err != nil {
		return err
	}
	t.loaded, t.ids, t.rows = n, t.ids[:0], t.rows[:0]
	for len(data) > 0 {
		t.ids = append(t.ids, t.firsts[n]+dfs.ChunkID(data.take()))
		length, writtenAt, truncatedAt, flags := data.take(), data.take(), data.take(), data.take()
		f := rebuild.Found{
			Length: int64(length), WrittenAt: dfs.Version(writtenAt), TruncatedAt: dfs.Version(truncatedAt),
			Written: flags&flagWritten != 0, Stale: flags&flagStale != 0, Pinned: flags&flagPinned != 0,
		}
		f.Replicas = t.takeServers(&data)
		f.Joining = t.takeServers(&data)
		if flags&flagCoded != 0 {
			f.Stripe = takeStripe(&data, &f)
		}
		t.rows = append(t.rows, f)
	}
	return nil
}

func (t *table) takeServers(data *varints) []dfs.ServerID {
	n := data.take()
	if n == 0 {
		return nil
	}
	list := make([]dfs.ServerID, n)
	for i := range list {
		list[i] = t.servers[data.take()]
	}
	return list
}
