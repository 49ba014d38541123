package kv

import (
	"reflect"
	"sync"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
)

// Badger exports its tables' type, but not the tables of an open store. This file is the only one
// that reads its private fields. If a new release renames them, every test of this package fails.

// privateField returns a pointer to a field of the struct to which owner points.
func privateField(owner reflect.Value, name string) reflect.Value {
	field := owner.Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer())
}

// eachTable calls fn with each table that is in use. No compaction removes the table during the
// call, but fn must be quick, because it holds up a compaction, and all reads wait behind that.
func eachTable(bdb *badger.DB, fn func(*table.Table)) {
	controller := privateField(reflect.ValueOf(bdb), "lc").Elem()
	for _, level := range privateField(controller, "levels").Elem().Seq2() {
		mu := privateField(level, "RWMutex").Interface().(*sync.RWMutex)
		tables := privateField(level, "tables").Interface().(*[]*table.Table)
		mu.RLock()
		for _, t := range *tables {
			fn(t)
		}
		mu.RUnlock()
	}
}
