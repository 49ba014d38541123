package kv

import (
	"bytes"

	"github.com/dgraph-io/badger/v4"
)

// ViewSorted is View for n keys in ascending order, which may repeat. key(i) returns the i-th key,
// which must stay valid until the next call of key. fn is called for the keys that exist.
// ViewSorted steps one iterator from key to key and seeks across wide gaps, so keys that are near
// each other cost a fraction of a point read.
func (r *ReadTxn) ViewSorted(n int, key func(i int) []byte, fn func(i int, value []byte) error) error {
	if n == 0 {
		return nil
	}
	// With AllVersions a step never runs through a long series of tombstones. The first version of
	// a key that the iterator meets is the newest that the view sees.
	it := checkedIterator{Iterator: r.txn.NewIterator(badger.IteratorOptions{AllVersions: true})}
	defer it.Close()
	read := int64(1)
	defer func() { r.db.recordsRead.Add(read) }()
	it.Seek(key(0))
	for i := range n {
		want := key(i)
		for steps := 0; it.Valid() && bytes.Compare(it.Item().Key(), want) < 0; steps++ {
			if read++; steps < 2*skipAfter {
				it.Next()
			} else {
				it.Seek(want)
			}
		}
		if it.err != nil {
			return r.db.fail(it.err)
		}
		if !it.Valid() {
			return nil
		}
		item := it.Item()
		if !bytes.Equal(item.Key(), want) || item.IsDeletedOrExpired() {
			continue
		}
		var fnErr error
		err := item.Value(func(stored []byte) error {
			value, err := unseal(want, stored)
			if err == nil {
				fnErr = fn(i, value)
			}
			return err
		})
		if err != nil {
			return r.db.fail(readError(want, err))
		}
		if fnErr != nil {
			return fnErr
		}
	}
	return nil
}
