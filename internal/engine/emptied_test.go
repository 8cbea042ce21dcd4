package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// crowd simulates a registry whose small records fill a disk. Each simulated image has one record
// that a deletion overwrites, and several more records that only garbage collection removes. Every
// step also appends to a journal.
type crowd struct {
	t    *testing.T
	rng  *rand.Rand
	fs   *faultFS
	opt  Options
	s    *DB
	size int // the size of an image's content, in bytes

	images []int          // the numbers of the stored images
	state  map[int][]byte // the content of each image's first record
	log    []byte
}

const crowdDisk = 16 << 20

func newCrowd(t *testing.T, seed uint64, size int) *crowd {
	fs := newFaultFS(newMemFS(), seed)
	fs.total = crowdDisk
	fs.set(fault{full: true, err: syscall.ENOSPC, short: seed%2 == 0}, 0)
	fs.free(crowdDisk)
	c := &crowd{
		t: t, rng: rand.New(rand.NewPCG(seed, 3)), fs: fs, size: size, state: make(map[int][]byte),
		opt: Options{FS: fs, SegmentSize: crowdDisk / maxReserveShare / reserveFiles, Logger: quiet},
	}
	c.open()
	return c
}

func (c *crowd) open() {
	var err error
	within(c.t, 20*time.Second, "starting", func() { c.s, err = Open("store", c.opt) })
	require.NoError(c.t, err)
}

func (c *crowd) restart() {
	within(c.t, 20*time.Second, "stopping", func() { require.NoError(c.t, c.s.Close()) })
	c.open()
}

const crowdParts = 4 // records per image

func (c *crowd) key(image, part int) Key { return key(image*crowdParts + part) }

// push stores an image with ordinary writes.
func (c *crowd) push(n int) error {
	for part := range crowdParts {
		size := 400
		if part == 1 {
			size = c.size
		}
		b := pattern(n+part, size)
		if err := set(c.s, c.key(n, part), b); err != nil {
			return err
		}
		if part == 0 {
			c.state[n] = b
		}
	}
	c.images = append(c.images, n)
	return nil
}

func (c *crowd) fill() int {
	c.images = nil
	for n := 0; ; n++ {
		if err := c.push(n); err != nil {
			require.ErrorIs(c.t, err, ErrNoSpace)
			return n
		}
	}
}

func (c *crowd) write(k Key, b []byte, appends, reclaims bool) error {
	return update(c.s, k, func(old *Snapshot) *Change {
		ch := &Change{Data: [][]byte{b}, Size: uint64(len(b)), UseReserve: true, Reclaim: reclaims}
		if appends && old != nil {
			ch.Offset = old.Info().Size
			ch.Size += ch.Offset
		}
		return ch
	})
}

// remove simulates the reversible deletion of an image. It writes the image's first record twice,
// and appends to the journal.
func (c *crowd) remove(n int) error {
	for i := range 2 {
		b := pattern(n+i+7, 420)
		if err := c.write(c.key(n, 0), b, false, false); err != nil {
			return err
		}
		c.state[n] = b
	}
	return c.note(n, false)
}

func (c *crowd) note(n int, reclaims bool) error {
	b := pattern(n, 60)
	err := c.write(key(1<<20), b, true, reclaims)
	if err == nil {
		c.log = append(c.log, b...)
	}
	return err
}

// reclaim simulates garbage collection: it removes an image's records and leaves a short tombstone.
func (c *crowd) reclaim(n int) error {
	if err := c.note(n, true); err != nil {
		return fmt.Errorf("note: %w", err)
	}
	for part := range crowdParts - 1 {
		if err := c.write(c.key(n, 2), pattern(part, 400), false, true); err != nil {
			return fmt.Errorf("condemn: %w", err)
		}
	}
	for part := 1; part < crowdParts; part++ {
		if err := remove(c.s, c.key(n, part)); err != nil {
			return fmt.Errorf("delete: %w", err)
		}
	}
	b := pattern(n, 100)
	if err := c.write(c.key(n, 0), b, false, true); err != nil {
		return fmt.Errorf("write the tombstone: %w", err)
	}
	c.state[n] = b
	return nil
}

func (c *crowd) check() {
	for n, b := range c.state {
		requireRecord(c.t, c.s, c.key(n, 0), b)
	}
	if len(c.log) > 0 {
		requireRecord(c.t, c.s, key(1<<20), c.log)
	}
}

// A disk that is full of small records can be emptied, even after deletions have used up their
// share of the reserved disk space. Garbage collection always finds room, both before and after a
// restart. Afterwards, the disk can store almost as many records as it did originally.
func TestDiskFullOfSmallRecords(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	for seed, size := range []int{3000, 20_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			c := newCrowd(t, uint64(seed), size)
			first := c.fill()
			c.restart()
			removed, rounds := 0, 1
			if size >= 20_000 { // with smaller images, the tombstones take too much space
				rounds = 4 // each change enlarges the index until the index is compacted
				c.fs.delayIndex(300 * time.Millisecond)
			}
			for i := range first * rounds {
				if err := c.remove(c.images[i%first]); err != nil {
					require.ErrorIs(t, err, ErrNoSpace)
					break
				}
				removed++
			}
			require.NoError(t, c.s.failure())
			if rounds > 1 {
				require.Equal(t, first*rounds, removed)
				c.fs.delayIndex(0)
			}
			c.restart()
			c.check()
			for i, n := range c.images {
				require.NoError(t, c.reclaim(n), "image %d of %d", i, first)
				if c.rng.IntN(first) < 2 {
					c.restart()
				}
			}
			within(t, 20*time.Second, "compaction", func() { require.NoError(t, c.s.Compact(context.Background())) })
			c.check()
			require.Zero(t, c.s.diskReserve.missing())
			c.log = nil
			require.NoError(t, remove(c.s, key(1<<20)))
			require.NoError(t, c.s.Compact(context.Background()))
			require.Greater(t, c.fill()*10, first*8)
			require.NoError(t, c.s.Close())
		})
	}
}
