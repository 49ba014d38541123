// Package lru has a map that knows which of its entries was used least recently. It evicts nothing
// by itself, because each cache has its own measure of size.
package lru

import (
	"container/list"
	"iter"
)

// Map is a map whose entries are ordered by their last use. The zero value is empty. A Map must not
// be copied after its first use, and is not safe for concurrent use.
type Map[K comparable, V any] struct {
	byKey map[K]*list.Element
	order list.List // of *entry[K, V], the least recently used first
}

type entry[K comparable, V any] struct {
	key   K
	value V
}

func (m *Map[K, V]) valueOf(e *list.Element) (value V) {
	if e != nil {
		value = e.Value.(*entry[K, V]).value
	}
	return value
}

// Len returns the number of entries.
func (m *Map[K, V]) Len() int { return len(m.byKey) }

// Peek returns a key's value, or the zero value. It does not count as a use.
func (m *Map[K, V]) Peek(key K) V { return m.valueOf(m.byKey[key]) }

// Oldest returns the least recently used value, or the zero value.
func (m *Map[K, V]) Oldest() V { return m.valueOf(m.order.Front()) }

// Use is Peek, and makes the entry the most recently used.
func (m *Map[K, V]) Use(key K) V {
	e := m.byKey[key]
	if e != nil {
		m.order.MoveToBack(e)
	}
	return m.valueOf(e)
}

// Put adds or replaces an entry, and makes it the most recently used.
func (m *Map[K, V]) Put(key K, value V) {
	if m.byKey == nil {
		m.byKey = map[K]*list.Element{}
	}
	m.Delete(key)
	m.byKey[key] = m.order.PushBack(&entry[K, V]{key, value})
}

// PutWithin is Put, and then removes the least recently used entries beyond limit.
func (m *Map[K, V]) PutWithin(limit int, key K, value V) {
	m.Put(key, value)
	for m.Len() > limit {
		m.Delete(m.order.Front().Value.(*entry[K, V]).key)
	}
}

// Delete removes a key's entry, if there is one.
func (m *Map[K, V]) Delete(key K) {
	if e := m.byKey[key]; e != nil {
		m.order.Remove(e)
		delete(m.byKey, key)
	}
}

// Clear removes all entries.
func (m *Map[K, V]) Clear() { *m = Map[K, V]{} }

// Values yields the values, the least recently used first. The Map must not change meanwhile.
func (m *Map[K, V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) {
		for e := m.order.Front(); e != nil && yield(m.valueOf(e)); {
			e = e.Next()
		}
	}
}
