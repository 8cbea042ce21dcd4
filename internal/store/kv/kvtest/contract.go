package kvtest

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Contract tests that a backend behaves as package kv specifies. It also tests the optional
// interfaces kv.Batcher and kv.LocalWriter, if the backend implements them. The store must be
// empty, and its first group must be 1.
func Contract(t *testing.T, s kv.Store) {
	require.NoError(t, kv.CheckProperties(s))
	require.EqualValues(t, group, s.Groups()[0])
	for _, test := range []struct {
		name string
		run  func(contract)
	}{
		{"MissingKey", contract.missingKey},
		{"Ranges", contract.ranges},
		{"OverwriteAndRemove", contract.overwriteAndRemove},
		{"Append", contract.append},
		{"IfNotNewer", contract.ifNotNewer},
		{"IfSum", contract.ifSum},
		{"Chunk", contract.chunk},
		{"Scan", contract.scan},
		{"ForgetID", contract.forgetID},
		{"Batch", contract.batch},
		{"Linearizable", func(c contract) { CheckLinearizable(c.t, 20, func(int) bool { return false }, s) }},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(contract{t, t.Context(), s, test.name}) })
	}
}

const group = 1

// contract is one test of Contract. Each test has its own key, so that all tests can share a store.
type contract struct {
	t   *testing.T
	ctx context.Context
	s   kv.Store
	key string
}

// text returns a kv.Write that stores the string s with the timestamp ts.
func text(s string, ts format.Timestamp) kv.Write {
	return kv.Write{Data: [][]byte{[]byte(s)}, Timestamp: ts, Flags: format.FlagsFile}
}

func (c contract) write(w kv.Write) error { return c.s.Write(c.ctx, group, c.key, w) }

// read returns a range of the value under the test's key, and the size of the entire value.
func (c contract) read(offset, size uint64) (string, uint64, error) {
	v, err := c.s.Read(c.ctx, group, c.key, offset, size)
	defer v.Release()
	return string(v.Data), v.Size, err
}

func (c contract) requireValue(want string) {
	c.t.Helper()
	got, _, err := c.read(0, 0)
	require.NoError(c.t, err)
	require.Equal(c.t, want, got)
}

func (c contract) requireMissing() {
	c.t.Helper()
	_, _, err := c.read(0, 0)
	require.ErrorIs(c.t, err, kv.ErrNotFound)
	_, err = c.s.ReadID(c.ctx, group, c.s.ID(c.key), 0, 0)
	require.ErrorIs(c.t, err, kv.ErrNotFound)
}

func (c contract) missingKey() {
	c.requireMissing()
	require.ErrorIs(c.t, c.s.Remove(c.ctx, group, c.key), kv.ErrNotFound)
}

func (c contract) ranges() {
	w := text("abc", 1)
	w.Data = append(w.Data, []byte("def"))
	require.NoError(c.t, c.write(w))
	clear(w.Data[0]) // overwrite the buffer, to detect a store that still refers to it

	for _, r := range []struct {
		offset, size uint64
		want         string
	}{{0, 0, "abcdef"}, {2, 0, "cdef"}, {1, 4, "bcde"}, {4, 100, "ef"}} {
		got, total, err := c.read(r.offset, r.size)
		require.NoError(c.t, err)
		require.Equal(c.t, r.want, got)
		require.EqualValues(c.t, 6, total)
	}
	for _, offset := range []uint64{6, 7} {
		_, _, err := c.read(offset, 1)
		require.ErrorIs(c.t, err, kv.ErrPastEnd)
	}
	v, err := c.s.Salvage(c.ctx, group, c.key, 1, 4)
	require.NoError(c.t, err)
	defer v.Release()
	require.Equal(c.t, "bcde", string(v.Data))
}

func (c contract) overwriteAndRemove() {
	require.NoError(c.t, c.write(text("a long value", 2)))
	require.NoError(c.t, c.write(text("short", 1)), "an unconditional write ignores timestamps")
	c.requireValue("short")
	require.NoError(c.t, c.s.Remove(c.ctx, group, c.key))
	c.missingKey()
	require.NoError(c.t, c.write(text("again", 1)))
	c.requireValue("again")
}

func (c contract) append() {
	for _, part := range []string{"one", "two"} {
		w := text(part, 1)
		w.Append = true
		require.NoError(c.t, c.write(w))
	}
	c.requireValue("onetwo")
}

func (c contract) ifNotNewer() {
	write := func(s string, ts format.Timestamp) error {
		w := text(s, ts)
		w.IfNotNewer = true
		return c.write(w)
	}
	require.NoError(c.t, write("first", 5e9+7))
	require.ErrorIs(c.t, write("older by a nanosecond", 5e9+6), kv.ErrConflict)
	c.requireValue("first")
	require.NoError(c.t, write("equally old", 5e9+7))
	c.requireValue("equally old")
	require.NoError(c.t, write("newer", 6e9))
	c.requireValue("newer")
}

func (c contract) ifSum() {
	replace := func(old, next string) error {
		w := text(next, 1)
		w.IfSum = new(sha512.Sum512([]byte(old)))
		return c.write(w)
	}
	require.NoError(c.t, c.write(text("first", 1)))
	require.ErrorIs(c.t, replace("different", "second"), kv.ErrConflict)
	c.requireValue("first")
	require.NoError(c.t, replace("first", "second"))
	c.requireValue("second")
}

// chunk tests the separate code path that backends have for large immutable values.
func (c contract) chunk() {
	c.key = format.ChunkKey(format.ContentID{1}, 0)
	data := bytes.Repeat([]byte("0123456789"), 30_000)
	w := kv.Write{Data: [][]byte{data}, Timestamp: 1, Flags: format.FlagsChunk}
	if s, ok := c.s.(kv.LocalWriter); ok {
		released := make(chan struct{})
		wait, err := s.WriteLocal(c.ctx, group, c.key, w, func() { close(released) })
		require.NoError(c.t, err)
		if wait != nil {
			require.NoError(c.t, wait(c.ctx))
		}
		<-released
	} else {
		require.NoError(c.t, c.write(w))
	}
	c.requireValue(string(data))

	// OpenLocal and the reader are both allowed to fail, but the reader must never return wrong
	// data.
	if r, err := c.s.OpenLocal(c.ctx, group, c.key, len(data)); err == nil {
		part := make([]byte, 1000)
		if _, err := r.ReadAt(part, 70_003); err == nil {
			require.Equal(c.t, data[70_003:71_003], part)
		}
	}
	require.NoError(c.t, c.s.Remove(c.ctx, group, c.key))
	c.requireMissing()
}

// scanned returns the records whose IDs lie in the closed interval [first, last]. It fails the test
// if the scan reports a record twice.
func (c contract) scanned(first, last wire.ID) map[wire.ID]kv.RecordInfo {
	found := make(map[wire.ID]kv.RecordInfo)
	require.NoError(c.t, c.s.Scan(c.ctx, group, kv.Range{First: first, Last: last}, kv.RequireAllNodes, func(r kv.RecordInfo) error {
		// Every node stores its own topology log (format.FlagsRoutes) under the same ID, so that ID
		// may be reported more than once.
		if _, again := found[r.ID]; again && r.Flags != format.FlagsRoutes {
			return fmt.Errorf("%s was reported twice", r.ID.Short())
		}
		found[r.ID] = r
		return nil
	}))
	return found
}

func (c contract) scan() {
	require.NoError(c.t, c.write(text("value", 5e9+7)))
	id := c.s.ID(c.key)
	want := kv.RecordInfo{ID: id, Timestamp: 5e9 + 7, Flags: format.FlagsFile, Size: 5}
	require.Equal(c.t, want, c.scanned(wire.ID{}, idspace.Previous(wire.ID{}))[id])
	require.Equal(c.t, map[wire.ID]kv.RecordInfo{id: want}, c.scanned(id, id), "both bounds are inclusive")
	require.NotContains(c.t, c.scanned(wire.ID{}, idspace.Previous(id)), id)

	v, err := c.s.ReadID(c.ctx, group, id, 1, 3)
	require.NoError(c.t, err)
	require.Equal(c.t, "alu", string(v.Data))
	v.Release()

	stop := errors.New("stop")
	require.ErrorIs(c.t, c.s.Scan(c.ctx, group, kv.Range{First: id, Last: id}, kv.SkipMissingNodes, func(kv.RecordInfo) error { return stop }), stop)

	require.NoError(c.t, c.s.Remove(c.ctx, group, c.key))
	require.Empty(c.t, c.scanned(id, id))
}

func (c contract) forgetID() {
	require.NoError(c.t, c.write(text("value", 5)))
	require.ErrorIs(c.t, c.s.ForgetID(c.ctx, group, c.s.ID(c.key), 4), kv.ErrConflict)
	c.requireValue("value")
	require.NoError(c.t, c.s.ForgetID(c.ctx, group, c.s.ID(c.key), 5))
	c.requireMissing()
}

// batch checks that the parts of a batch succeed or fail independently.
func (c contract) batch() {
	require.NoError(c.t, c.write(text("existing", 5)))
	stale := text("stale", 4)
	stale.IfNotNewer = true
	parts := []kv.Part{
		{Key: c.key, Write: &stale},
		{Key: c.key + " new", Write: new(text("new", 1))},
		{Key: c.key + " missing"},
		{Key: c.key, Offset: 1, Size: 3},
		{ID: c.s.ID(c.key)},
	}
	if b, ok := c.s.(kv.Batcher); ok {
		b.Batch(c.ctx, group, parts)
	} else {
		kv.SendEach(c.ctx, c.s, group, parts)
	}
	for i, want := range []struct {
		err  error
		data string
	}{{kv.ErrConflict, ""}, {nil, ""}, {kv.ErrNotFound, ""}, {nil, "xis"}, {nil, "existing"}} {
		require.ErrorIs(c.t, parts[i].Err, want.err, "part %d", i)
		require.Equal(c.t, want.data, string(parts[i].Value.Data), "part %d", i)
		parts[i].Value.Release()
	}
	c.key += " new"
	c.requireValue("new")
}
