package engine

import (
	"errors"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// decayedDisk is the disk behind an intact page cache. One of its bytes is wrong, or unreadable.
type decayedDisk struct {
	mu           sync.Mutex
	segment, pos uint64
	failure      error // nil for a flipped bit
	isDown       bool
}

func (d *decayedDisk) read(g *segment, b []byte, pos uint64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isDown {
		return d.failure
	}
	err := readFull(g, b, pos)
	if g.id != d.segment || d.pos < pos || d.pos >= pos+uint64(len(b)) {
		return err
	}
	b[d.pos-pos]++
	return d.failure
}

// decay damages a random byte of a record's data.
func (d *decayedDisk) decay(t *testing.T, s *DB, k Key, random *rand.Rand) {
	snap, err := s.Get(t.Context(), k)
	require.NoError(t, err)
	defer snap.Close()
	e := snap.rec.extents[random.IntN(len(snap.rec.extents))]
	d.mu.Lock()
	defer d.mu.Unlock()
	d.segment = e.segment
	d.pos = e.pos + headerSize + tableSize(e.dataLen) + e.skip + random.Uint64N(e.n)
}

// reboot replaces the cached byte with the disk's.
func (d *decayedDisk) reboot(t *testing.T, s *DB) {
	g, b := s.segments[d.segment], make([]byte, 1)
	_ = d.read(g, b, d.pos)
	_, err := g.file.WriteAt(b, int64(d.pos))
	require.NoError(t, err)
}

func TestRewriteRepairsWhatIsOnlyCached(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		disk := &decayedDisk{failure: []error{nil, syscall.EIO}[seed%2]}
		opt := Options{FS: newMemFS(), SegmentSize: 256 << 10, readDirect: disk.read}
		s := newStore(t, opt)
		require.NoError(t, set(s, key(0), pattern(0, 5*badBlock)))
		var want []byte
		for size := 1 + random.IntN(200_000); size > 0; size /= 2 + random.IntN(1000) {
			require.NoError(t, add(s, key(1), pattern(size, size)))
			want = append(want, pattern(size, size)...)
		}
		require.NoError(t, s.CheckDisk(t.Context(), key(1)))

		disk.decay(t, s, key(1), random)
		written := s.fileBytes()
		require.ErrorIs(t, s.CheckDisk(t.Context(), key(1)), ErrOnlyCached, seed)
		require.NoError(t, s.CheckDisk(t.Context(), key(0)))
		require.Equal(t, written, s.fileBytes(), "a check writes nothing")

		require.NoError(t, s.Rewrite(t.Context(), key(1)))
		require.NoError(t, s.CheckDisk(t.Context(), key(1)), seed)
		disk.reboot(t, s)
		require.NoError(t, s.Close())
		require.NoError(t, opt.FS.RemoveAll("store/"+indexDir))
		requireRecord(t, newStore(t, opt), key(1), want)
	}
}

func TestCheckDiskLeavesOtherFailuresAlone(t *testing.T) {
	disk := new(decayedDisk)
	s := newStore(t, Options{readDirect: disk.read})
	require.NoError(t, set(s, key(0), pattern(0, 5*badBlock)))
	require.ErrorIs(t, s.CheckDisk(t.Context(), key(1)), ErrNotFound)

	disk.isDown = true
	disk.failure = errors.ErrUnsupported
	require.NoError(t, s.CheckDisk(t.Context(), key(0)))
	disk.failure = syscall.EIO
	require.ErrorIs(t, s.CheckDisk(t.Context(), key(0)), syscall.EIO, "an unavailable disk is not damage")

	disk.isDown = false
	disk.decay(t, s, key(0), rand.New(rand.NewPCG(1, 0)))
	disk.reboot(t, s)
	require.NoError(t, s.CheckDisk(t.Context(), key(0)), "an ordinary read reports this damage")
	require.ErrorIs(t, s.Rewrite(t.Context(), key(0)), ErrCorrupt)
}

func TestRewriteLosesNoConcurrentChange(t *testing.T) {
	s := newStore(t, Options{SegmentSize: 16 << 10})
	want := pattern(0, 3000)
	require.NoError(t, set(s, key(0), want))
	errs := make(chan error, 2)
	repeat := func(f func() error) {
		var err error
		for range 50 {
			err = errors.Join(err, f())
		}
		errs <- err
	}
	go repeat(func() error { return s.Rewrite(t.Context(), key(0)) })
	go repeat(func() error { return s.Compact(t.Context()) })
	for i := range 50 {
		require.NoError(t, add(s, key(0), pattern(i, 100)))
		want = append(want, pattern(i, 100)...)
	}
	require.NoError(t, errors.Join(<-errs, <-errs))
	requireRecord(t, s, key(0), want)
}
