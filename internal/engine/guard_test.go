package engine

import (
	"context"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"
)

// panickingDB is a database that panics in one method of its own or of its iterators.
type panickingDB struct {
	database
	method string
}

func (db panickingDB) enter(method string) {
	if method == db.method {
		panic("injected into " + method)
	}
}

func (db panickingDB) compacting() bool        { db.enter("compacting"); return false }
func (db panickingDB) hasObsoleteTables() bool { db.enter("hasObsoleteTables"); return false }

func (db panickingDB) newIter(ctx context.Context, o *pebble.IterOptions) (iterator, error) {
	db.enter("newIter")
	it, err := db.database.newIter(ctx, o)
	return panickingIterator{it, db}, err
}

type panickingIterator struct {
	iterator
	db panickingDB
}

func (it panickingIterator) First() bool   { it.db.enter("First"); return it.iterator.First() }
func (it panickingIterator) Next() bool    { it.db.enter("Next"); return it.iterator.Next() }
func (it panickingIterator) Key() []byte   { it.db.enter("Key"); return it.iterator.Key() }
func (it panickingIterator) Value() []byte { it.db.enter("Value"); return it.iterator.Value() }

func (it panickingIterator) Close() error {
	defer it.db.enter("Close")
	return it.iterator.Close()
}

// panickingIndex returns an index with one record, whose database panics in the given method.
func panickingIndex(t *testing.T, method string) *index {
	s := newStore(t, Options{})
	require.NoError(t, set(s, key(1), []byte("value")))
	require.NoError(t, s.flush(t.Context()))
	return &index{db: panickingDB{s.index.db, method}, fsys: s.index.fsys}
}

func TestScanReportsPanicsOfPebble(t *testing.T) {
	for _, method := range []string{"newIter", "First", "Next", "Key", "Value", "Close"} {
		err := panickingIndex(t, method).scan(t.Context(), Key{}, lastKey(), func(Key, []byte) error { return nil })
		require.ErrorIs(t, err, errIndex, method)
	}
}

func TestShrinksSurvivesPanicsOfPebble(t *testing.T) {
	for _, method := range []string{"compacting", "hasObsoleteTables"} {
		x := panickingIndex(t, method)
		require.NotPanics(t, func() { require.False(t, x.shrinks()) }, method)
	}
}

// A bug in the caller must not be reported as a damaged index.
func TestIterateDoesNotHidePanicsOfItsCaller(t *testing.T) {
	s := newStore(t, Options{})
	require.NoError(t, set(s, key(1), []byte("value")))
	require.PanicsWithValue(t, "bug", func() {
		_ = s.Iterate(t.Context(), Key{}, lastKey(), func(Key, *Snapshot) error { panic("bug") })
	})
}
