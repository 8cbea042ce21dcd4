package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

var quiet = slog.New(slog.DiscardHandler)

// newStore opens a store. It uses an in-memory file system unless opt.FS is set.
func newStore(t testing.TB, opt Options) *DB {
	t.Helper()
	if opt.FS == nil {
		opt.FS = newMemFS()
	}
	if opt.Logger == nil {
		opt.Logger = quiet
	}
	if opt.MinFree == 0 {
		opt.MinFree = 1
	}
	s, err := Open("store", opt)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// key returns the nth test key. Like real hashed keys, the test keys are spread evenly over the
// striped key locks.
func key(n int) (k Key) {
	k[0], k[1] = byte(n), byte(n>>8)
	copy(k[2:], "-key-"+strconv.Itoa(n))
	return k
}

// set replaces a record and waits until the change is acknowledged.
func set(s *DB, k Key, data []byte) error {
	return update(s, k, func(*Snapshot) *Change { return &Change{Data: [][]byte{data}, Size: uint64(len(data))} })
}

// add appends to a record.
func add(s *DB, k Key, data []byte) error {
	return update(s, k, func(old *Snapshot) *Change {
		var size uint64
		if old != nil {
			size = old.Info().Size
		}
		return &Change{Data: [][]byte{data}, Offset: size, Size: size + uint64(len(data))}
	})
}

func remove(s *DB, k Key) error {
	return update(s, k, func(*Snapshot) *Change { return &Change{Delete: true} })
}

func update(s *DB, k Key, fn func(*Snapshot) *Change) error {
	c, err := s.Update(context.Background(), k, func(old *Snapshot) (*Change, error) { return fn(old), nil })
	if err != nil {
		return err
	}
	return c.Wait(context.Background())
}

// get reads a whole record, both with and without checksum verification. The read without
// verification must succeed even if the record is damaged.
func get(s *DB, k Key) ([]byte, error) {
	snap, err := s.Get(context.Background(), k)
	if err != nil {
		return nil, err
	}
	defer snap.Close()
	b := make([]byte, snap.Info().Size)
	err = snap.ReadAt(b, 0)
	if err != nil && !errors.Is(err, ErrCorrupt) {
		return b, err
	}
	from := len(b) / 3
	raw := make([]byte, len(b)-from)
	if left := snap.Read(raw, int64(from), true); left != nil || err == nil && !bytes.Equal(raw, b[from:]) {
		return b, fmt.Errorf("a read without checksums returns different data: %w", left)
	}
	return b, err
}

func requireRecord(t testing.TB, s *DB, k Key, want []byte) {
	t.Helper()
	got, err := get(s, k)
	require.NoError(t, err)
	if !bytes.Equal(want, got) {
		require.Failf(t, "wrong bytes", "record %q has %d bytes, first difference at %d of %d", k[:12], len(got), firstDifference(got, want), len(want))
	}
}

func requireMissing(t testing.TB, s *DB, k Key) {
	t.Helper()
	_, err := get(s, k)
	require.ErrorIs(t, err, ErrNotFound)
}

func firstDifference(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

// pattern returns n bytes that are unique to the seed.
func pattern(seed, n int) []byte {
	b := make([]byte, (n+3)&^3)
	x := uint32(seed)*2654435761 + 1
	for i := 0; i < n; i += 4 {
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		binary.LittleEndian.PutUint32(b[i:], x)
	}
	return b[:n:n]
}

// setPatterns gives each of the first n keys its own pattern of the given size.
func setPatterns(t testing.TB, s *DB, n, size int) {
	t.Helper()
	for i := range n {
		require.NoError(t, set(s, key(i), pattern(i, size)))
	}
}

// requirePatterns checks the records that setPatterns has written.
func requirePatterns(t testing.TB, s *DB, n, size int) {
	t.Helper()
	for i := range n {
		requireRecord(t, s, key(i), pattern(i, size))
	}
}

// segmentFiles returns the names of the segments in order.
func segmentFiles(t testing.TB, fs vfs.FS) (names []string) {
	t.Helper()
	all, err := fs.List("store")
	require.NoError(t, err)
	for _, n := range all {
		if _, _, ok := parseSegmentName(n); ok {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	return names
}

// flip changes one byte of a file.
func flip(t testing.TB, fs vfs.FS, name string, at int64) {
	t.Helper()
	f, err := fs.OpenReadWrite(name, diskCategory)
	require.NoError(t, err)
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil && !errors.Is(err, io.EOF) {
		require.NoError(t, err)
	}
	b[0] ^= 0x40
	_, err = f.WriteAt(b, at)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}
