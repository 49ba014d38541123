package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/dgraph-io/ristretto/v2/z"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// loader bulk-loads a new generation. It builds the tables of Badger's last level from pairs in
// ascending key order, one table at a time, so each byte is written once and memory is bounded.
//
// It writes the files itself, because Badger's StreamWriter writes through memory maps, where a
// full disk kills the process. StreamWriter also allocates several times per key, and holds up to
// 16 tables in memory.
type loader struct {
	path   string
	opts   Options
	layout badger.Options
	rec    appliedRecord // the state that is being loaded
	size   int64         // of its pairs in a state stream
	pool   *z.AllocatorPool

	builder *table.Builder // nil between two tables
	weight  int64          // of the pairs in builder
	tables  pb.ManifestChangeSet

	key, value, file []byte // reused buffers
}

const (
	// tableWeight is the weight of the pairs in one loaded table. Building it takes about three
	// times as much memory. Each table keeps a file open: 100 million files need about 4,000.
	tableWeight = 12 << 20
	// manifestHead begins Badger's manifest: its magic, no magic of ours, and format version 8.
	manifestHead = "Bdgr\x00\x00\x00\x08"
)

// loadGeneration fills the empty directory path, and opens it as a durable generation. fill calls
// begin once, unless the state is empty, and then add with each pair. It must verify the pairs
// against the record. Opening reads the tables back and verifies their checksums. After an error
// the directory has been removed.
func loadGeneration(path string, opts Options, fill func(*loader) error) (_ *generation, _ appliedRecord, err error) {
	l := &loader{path: path, opts: opts, layout: opts.badger(path), pool: z.NewAllocatorPool(1)}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}()
	if err = fill(l); err == nil {
		err = l.finish()
	}
	l.release()
	if err != nil {
		return nil, appliedRecord{}, err
	}
	gen, rec, _, _, err := openGeneration(path, opts, false)
	return gen, rec, err
}

// begin starts with the applied record, whose key sorts before all others.
func (l *loader) begin(rec appliedRecord) error {
	l.rec = rec
	return l.put(appliedKey, rec.encode())
}

// add appends a pair, and keeps neither slice.
func (l *loader) add(key, value []byte) error {
	l.size += pairBytes(key, value)
	return l.put(key, value)
}

func (l *loader) put(key, value []byte) error {
	if l.builder == nil {
		l.builder = table.NewTableBuilder(table.Options{
			TableSize: uint64(l.layout.BaseTableSize), // only the size of its first buffer
			BlockSize: l.layout.BlockSize, BloomFalsePositive: l.layout.BloomFalsePositive,
			Compression: l.layout.Compression, AllocPool: l.pool,
		})
	}
	l.key = binary.BigEndian.AppendUint64(append(l.key[:0], key...), newest-uint64(l.rec.index)) // as y.KeyWithTs
	l.value = appendSealed(l.value[:0], key, value)
	l.builder.Add(l.key, y.ValueStruct{Value: l.value}, 0)
	if l.weight += weight(key, value); l.weight < tableWeight {
		return nil
	}
	return l.endTable()
}

// endTable writes the table that is being built.
func (l *loader) endTable() error {
	built := l.builder.Done()
	if cap(l.file) < built.Size {
		l.file = make([]byte, built.Size)
	}
	data := l.file[:built.Copy(l.file[:built.Size])]
	l.builder.Close()
	l.builder, l.weight = nil, 0

	if err := l.opts.CheckSpace(int64(len(data)) + spaceCheckBytes); err != nil {
		return err
	}
	id := uint64(len(l.tables.Changes) + 1)
	l.tables.Changes = append(l.tables.Changes, &pb.ManifestChange{
		Id: id, Op: pb.ManifestChange_CREATE, Level: uint32(l.layout.MaxLevels - 1), Compression: uint32(l.layout.Compression),
	})
	return writeNew(table.NewFilename(id, l.path), data)
}

// finish writes the last table, the manifest that lists the tables, and the SIZE and SYNCED files.
func (l *loader) finish() error {
	if l.builder != nil {
		if err := l.endTable(); err != nil {
			return err
		}
	}
	changes, err := proto.Marshal(&l.tables)
	if err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	manifest := binary.BigEndian.AppendUint32([]byte(manifestHead), uint32(len(changes)))
	manifest = binary.BigEndian.AppendUint32(manifest, dfs.CRC(changes))
	if err := writeNew(filepath.Join(l.path, badger.ManifestFilename), append(manifest, changes...)); err != nil {
		return err
	}
	if err := writeSize(l.path, l.rec, l.size); err != nil {
		return loadFailure(err)
	}
	if err := writeMark(l.path, syncedFile, l.rec); err != nil { // also syncs the directory
		return loadFailure(err)
	}
	return loadFailure(syncPath(filepath.Dir(l.path)))
}

// release ends the goroutines of the builder and the pool.
func (l *loader) release() {
	if l.builder != nil {
		l.builder.Done()
		l.builder.Close()
	}
	l.pool.Release()
}

// writeNew writes and syncs a file. Errors wrap ErrNoSpace or ErrDiskFailed.
func writeNew(name string, data []byte) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return loadFailure(err)
	}
	if _, err = f.Write(data); err == nil {
		err = f.Sync()
	}
	return loadFailure(errors.Join(err, f.Close()))
}

// loadFailure wraps a disk error in ErrNoSpace or ErrDiskFailed.
func loadFailure(err error) error {
	if vfs.IsNoSpace(err) {
		return dfserr.Errorf(dfserr.ErrNoSpace, "write a new copy of the metadata: %v (free some space on that disk)", err)
	}
	return diskError(err)
}

// makeGenerationDir creates the directory for a new generation in dir, and returns its path.
func makeGenerationDir(dir string) (string, error) {
	name, err := nextGeneration(dir)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name)
	return path, loadFailure(os.Mkdir(path, 0o700))
}
