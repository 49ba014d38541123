package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master"
	"dfs/master/datadir"
)

// hideName deletes a dentry behind the back of a stopped master, as a damaged index would hide it.
func hideName(t *testing.T, dir, name string) {
	dirs, _ := filepath.Glob(filepath.Join(dir, datadir.StateDir, "gen-*")) // the pattern is valid
	db, err := badger.OpenManaged(badger.DefaultOptions(dirs[0]).WithLogger(nil).WithMemTableSize(8 << 20).WithValueLogFileSize(2 << 20))
	check(t, err)
	txn := db.NewTransactionAt(math.MaxUint64, true)
	it := txn.NewIterator(badger.IteratorOptions{Prefix: []byte("d/")})
	for it.Rewind(); it.Valid(); it.Next() {
		if key := it.Item().KeyCopy(nil); bytes.HasSuffix(key, []byte(name)) {
			check(t, txn.Delete(key))
		}
	}
	it.Close()
	check(t, errors.Join(txn.CommitAt(db.MaxVersion(), nil), db.Close()))
}

// Only a listing of one page was compared with the directory's count.
func TestShortListingOfSeveralPagesFails(t *testing.T) {
	var dir string
	inMemory(t, Config{Chunkservers: 1, Master: func(c *master.Config) { dir = c.Dir }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.admin(ctx, t)
		defer c.Close()
		const names = 1100 // more than a page
		for i := range names {
			check(t, c.Mkdir(ctx, fmt.Sprintf("/n%04d", i), 0o755))
		}
		first, err := c.ReadDirXattr(ctx, "/", "", names/2, "user.a")
		check(t, errors.Join(err, c.Remove(ctx, "/n0000")))
		_, err = c.ReadDirXattr(ctx, "/", first.Entries[names/2-1].Name(), names, "user.a")
		check(t, err) // a change between two pages is no damage

		check(t, cl.masters[0].running.Close()) // after a crash, the master would verify its state at once
		cl.killMaster(0)
		hideName(t, dir, "n0002")
		check(t, cl.startMaster(ctx, 0))
		for name, list := range map[string]func(after string, limit int) error{
			"ReadDir": func(string, int) error { _, err := c.ReadDir(ctx, "/"); return err },
			"ReadDirXattr": func(after string, limit int) error {
				_, err := c.ReadDirXattr(ctx, "/", after, limit, "user.a")
				return err
			},
			"Inodes": func(after string, limit int) error {
				_, err := c.Inodes().ReadDir(ctx, client.Caller{}, dfs.RootInode, []byte(after), limit)
				return err
			},
		} {
			if err := errors.Join(list("", 2), list("n0003", names)); !errors.Is(err, dfserr.ErrCorrupt) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
