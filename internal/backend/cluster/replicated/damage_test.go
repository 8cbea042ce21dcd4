package replicated_test

import (
	"bytes"
	"context"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// stored is a test value that all members have stored.
type stored struct {
	key  string
	data []byte
}

// storeEverywhere writes a chunk or a record, and waits until all members have it.
func (ms *machines) storeEverywhere(seed byte, isChunk bool) stored {
	v, flags := stored{"file:" + string('a'+rune(seed)), make([]byte, 10_000)}, format.RecordFlags("x")
	if isChunk {
		v.key, flags = format.ChunkKey(format.ContentID{seed, 1}, 0), format.FlagsChunk
	}
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(v.data)
	require.NoError(ms.t, ms.store(1).Write(ms.t.Context(), 1, v.key, kv.Write{Data: [][]byte{v.data}, Flags: flags, Timestamp: 5}))
	for _, id := range ms.ids() {
		require.NoError(ms.t, v.read(ms.t.Context(), ms.store(id)))
	}
	// The write returns before the last member has received a chunk. That late copy would replace
	// one that a test has damaged. With a simulated clock, sleeping waits for all work in progress.
	time.Sleep(time.Millisecond)
	return v
}

// read reads a part of the value, as a pull does. It returns kv.ErrCorrupt if the data is wrong.
func (v stored) read(ctx context.Context, s kv.Store) error {
	got, err := s.Read(ctx, 1, v.key, 100, 5000)
	if err != nil {
		return err
	}
	defer got.Release()
	if !bytes.Equal(got.Data, v.data[100:5100]) || got.Size != uint64(len(v.data)) {
		return kv.ErrCorrupt
	}
	return nil
}

// damage changes a byte of each copy of a value in the files of a member.
func (ms *machines) damage(id uint64, v stored) {
	found := 0
	require.NoError(ms.t, filepath.WalkDir(ms.all[id].dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".seg") {
			return nil
		}
		b, err := os.ReadFile(path)
		require.NoError(ms.t, err)
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		require.NoError(ms.t, err)
		for at := bytes.Index(b, v.data); at >= 0; at = bytes.Index(b, v.data) {
			b[at+200]++
			_, err := f.WriteAt(b[at+200:at+201], int64(at+200))
			require.NoError(ms.t, err)
			found++
		}
		return f.Close()
	}))
	require.Positive(ms.t, found)
}

// readers returns two stores that read from a member: the in-process store that its registry uses,
// and a store that connects to its node as tools do.
func (ms *machines) readers(id uint64) []kv.Store {
	return []kv.Store{ms.all[id].store, ms.all[id].outside}
}

// A damaged value is read from another member, and repaired. The value must be reported as lost
// only if all copies are damaged, because such a report makes a registry hide the blob from the
// whole cluster.
func TestDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		ctx := t.Context()
		seed := byte(0)
		each := func(f func(v stored, reader kv.Store)) {
			for _, isChunk := range []bool{true, false} {
				for _, reader := range ms.readers(1) {
					seed++
					f(ms.storeEverywhere(seed, isChunk), reader)
				}
			}
		}
		each(func(v stored, reader kv.Store) {
			ms.damage(1, v)
			ms.damage(2, v)
			require.NoError(t, v.read(ctx, reader), v.key)
			ms.damage(3, v)
			require.NoError(t, v.read(ctx, reader), "%s was not repaired", v.key)
		})
		each(func(v stored, reader kv.Store) {
			for _, id := range ms.ids() {
				ms.damage(id, v)
			}
			err := v.read(ctx, reader)
			require.True(t, kv.IsDamage(err), "%s: %v", v.key, err)
		})
		var values []stored
		each(func(v stored, _ kv.Store) { values = append(values, v) })
		ms.stop(3)
		require.NoError(t, ms.store(1).Member().ReadBarrier(ctx))
		for i, v := range values {
			ms.damage(1, v)
			ms.damage(2, v)
			err := v.read(ctx, ms.readers(1)[i%2])
			require.Error(t, err, v.key)
			require.False(t, kv.IsLost(err), "%s may be on the machine that is stopped: %v", v.key, err)
		}
		for _, reader := range ms.readers(1) {
			require.True(t, kv.IsNotFound(stored{key: "file:none"}.read(ctx, reader)))
			err := stored{key: format.ChunkKey(format.ContentID{99}, 0)}.read(ctx, reader)
			require.Error(t, err)
			require.False(t, kv.IsLost(err), "a chunk that a majority lacks may be on the machine that is stopped: %v", err)
		}
	})
}

// A member finds and repairs damage in data that no client reads, and the metrics count the
// repairs.
func TestVerify(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		values := []stored{ms.storeEverywhere(1, false), ms.storeEverywhere(2, true), ms.storeEverywhere(3, true)}
		lost := ms.storeEverywhere(4, true)
		ms.config.VerifyInterval = 100 * time.Microsecond
		store := ms.start(1, ms.stop(1)).store
		groups, err := quorum.New(store, quorum.Options{})
		require.NoError(t, err)
		defer groups.Tasks.Close()
		for _, id := range []uint64{3, 2, 1} {
			require.Eventually(t, ms.store(id).InSync, time.Minute, 10*time.Millisecond)
			ms.damage(id, lost)
		}
		for _, v := range values {
			ms.damage(1, v)
		}
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			assert.Equal(t, map[string]uint64{"record": 1, "content": 2, "list": 0}, groups.Stats().Groups[0].Repaired)
		}, 3*time.Minute, 10*time.Millisecond)
		for _, v := range values {
			ms.damage(2, v)
			ms.damage(3, v)
			require.NoError(t, v.read(t.Context(), store), v.key)
		}
	})
}

// removalSwitch implements Config.Removal for a member that a test can make the last member.
type removalSwitch struct {
	last    atomic.Bool
	version atomic.Uint64
}

func (r *removalSwitch) set(last bool) {
	r.version.Add(1)
	r.last.Store(last)
}

func (r *removalSwitch) get(context.Context) replicated.Removal {
	if !r.last.Load() {
		return replicated.Removal{}
	}
	return replicated.Removal{Remaining: 1, Version: r.version.Load()}
}

// The other members leave when the last member reports that it is in sync. It must not do so while
// a member that may have the only intact copy is merely slow, but it must not wait forever for a
// member that is gone.
func TestLastMemberWaitsForTheOnlyIntactCopy(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		var removal removalSwitch
		ms := newMachines(t, 3)
		ms.config.Removal = removal.get
		store := ms.start(1, ms.stop(1)).store
		compare := func(isLast bool) {
			removal.set(isLast)
			store.Backfill()
		}
		for seed, answersAgain := range []bool{true, false} {
			values := []stored{ms.storeEverywhere(byte(seed), true), ms.storeEverywhere(byte(seed+2), true)}
			compare(false)
			require.Eventually(t, store.InSync, time.Minute, 100*time.Millisecond)
			for _, v := range values {
				ms.damage(1, v)
				ms.damage(2, v)
			}
			ms.hung.Store(3)
			compare(true)
			require.Never(t, store.InSync, 2*time.Minute, time.Second)
			if answersAgain {
				ms.hung.Store(0)
			}
			require.Eventually(t, store.InSync, 9*time.Minute, time.Second, "all chunks share one wait")
			_, repaired := store.Repairs()
			require.EqualValues(t, 2, repaired, "only the chunks of the first round are repaired")
		}
	})
}

// The other members are down for longer than the last member retries. When they return, it must
// still fetch their copy.
func TestLastMemberAsksAgainWhenTheQuorumReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var removal removalSwitch
		var dirs [2]string
		ms := newMachines(t, 3)
		ms.config.Removal = removal.get
		store := ms.start(1, ms.stop(1)).store
		ms.config.Removal = nil
		v := ms.storeEverywhere(1, true)
		require.Eventually(t, store.InSync, time.Minute, 100*time.Millisecond)
		ms.damage(1, v)
		ms.damage(2, v)
		ms.hung.Store(3)
		removal.set(true)
		store.Backfill()
		time.Sleep(time.Second)
		dirs[0], dirs[1] = ms.stop(2), ms.stop(3)
		ms.hung.Store(0)
		time.Sleep(6*time.Minute + 30*time.Second) // one attempt that times out, and five minutes of retries
		ms.start(2, dirs[0])
		ms.start(3, dirs[1])
		require.Eventually(t, store.InSync, 10*time.Minute, time.Second)
		_, repaired := store.Repairs()
		require.EqualValues(t, 1, repaired)
	})
}

// A hung member does not block a repair from the remaining member.
func TestRepairPastAHungMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		// Repeat with several chunks, because members are asked for a chunk in random order.
		for seed := range byte(6) {
			v := ms.storeEverywhere(seed, seed > 0)
			ms.damage(1, v)
			ms.hung.Store(2)
			require.NoError(t, v.read(ctx, ms.store(1)), v.key)
			ms.hung.Store(0)
		}
	})
}

// A member that has no disk space for a chunk serves the chunk from the other members, and does not
// tell tools that the chunk is lost.
func TestReadWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks, wrap := fullDisks()
		ms := newMachines(t, 3, wrap)
		disks[ms.all[3].node].noContent.Store(1 << 30)
		v := ms.storeEverywhere(1, true)
		require.True(t, kv.IsNoSpace(v.read(t.Context(), ms.all[3].outside)))
		_, err := ms.all[3].outside.Read(t.Context(), 1, v.key, 0, 0)
		require.True(t, kv.IsNoSpace(err), err)
	})
}

// Damage in entries that were applied long ago does not keep a member from starting.
func TestDamagedOldEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 3, replicated.Config{LogCapacity: 64})
		v := ms.storeEverywhere(1, false)
		for i := range 20 {
			require.NoError(t, writeNumber(t.Context(), ms.store(3), "file:later", i))
		}
		ms.damage(3, v)
		back := ms.start(3, ms.stop(3))
		require.Eventually(t, func() bool { return v.read(t.Context(), back.store) == nil }, time.Minute, 10*time.Millisecond)
	})
}

// A leader with a damaged record and a damaged log entry can still send a snapshot.
func TestSnapshotOfDamagedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 64
		ms := newMachinesWith(t, 3, replicated.Config{LogCapacity: capacity})
		dir := ms.stop(3)
		for i := range 2 * capacity {
			require.NoError(t, writeNumber(t.Context(), ms.store(1), "file:earlier", i))
		}
		v := ms.storeEverywhere(1, false)
		for i := range capacity / 2 {
			require.NoError(t, writeNumber(t.Context(), ms.store(1), "file:later", i))
		}
		ms.damage(ms.store(1).Member().Status().Leader, v)
		back := ms.start(3, dir)
		require.NoError(t, v.read(t.Context(), back.store))
	})
}
