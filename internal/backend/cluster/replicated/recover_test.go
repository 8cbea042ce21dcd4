package replicated_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func onlyMember() bool { return true }

// A record and its log entry are both damaged in a cluster with a single member. The member loses
// that record, and nothing else.
func TestOnlyMemberSurvivesDamagedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 1, replicated.Config{OnlyMember: onlyMember})
		before, broken, after := ms.storeEverywhere(1, false), ms.storeEverywhere(2, false), ms.storeEverywhere(3, false)
		ms.damage(1, broken)
		s := ms.start(1, ms.stop(1)).store
		require.NoError(t, before.read(t.Context(), s))
		require.NoError(t, after.read(t.Context(), s))
		require.True(t, kv.IsDamage(broken.read(t.Context(), s)))
		ms.storeEverywhere(2, false)
	})
}

// A member that has peers must not decide alone which data is lost. Its error advises the operator
// to keep the data directory.
func TestDamagedLogWithPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		ms.damage(3, ms.storeEverywhere(1, false))
		n, err := openNode(ms.stop(3))
		require.NoError(t, err)
		defer n.Close()
		s, err := replicated.New(n, 1, local.Options{})
		require.NoError(t, err)
		defer s.Close()
		err = s.Start(replicated.Config{ID: 3, Peers: ms, Logger: slog.New(slog.DiscardHandler)})
		require.ErrorContains(t, err, "keep this data directory")
	})
}

// badSectors is a disk on which the data of no record can be read.
type badSectors struct{ nodelink.Records }

var errBadSector = fmt.Errorf("%w: %w", wire.ErrChecksum, wire.ErrIO)

func (d badSectors) Scan(ctx context.Context, first, last wire.ID, f func(wire.ID, nodelink.Record, func() ([]byte, error)) bool) error {
	return d.Records.Scan(ctx, first, last, func(id wire.ID, r nodelink.Record, _ func() ([]byte, error)) bool {
		return f(id, r, func() ([]byte, error) { return nil, errBadSector })
	})
}

func (d badSectors) Get(ctx context.Context, id wire.ID, withData bool) (nodelink.Record, error) {
	r, err := d.Records.Get(ctx, id, withData)
	if withData && r.Exists {
		return r, errBadSector
	}
	return r, err
}

// An unreadable log may become readable again, so even the only member keeps it.
func TestUnreadableLogNamesItsRemedy(t *testing.T) {
	for members, remedy := range map[int]string{1: "check the disk, and if the error remains", 3: replicated.DamageAdvice} {
		synctest.Test(t, func(t *testing.T) {
			ms := newMachines(t, members)
			stored := ms.storeEverywhere(1, false)
			dir := ms.stop(1)
			n, err := openNode(dir)
			require.NoError(t, err)
			s, err := replicated.New(n, 1, local.Options{})
			require.NoError(t, err)
			s.WrapRecords(func(records nodelink.Records) nodelink.Records { return badSectors{records} })
			err = s.Start(replicated.Config{ID: 1, Peers: ms, OnlyMember: func() bool { return members == 1 }, Logger: slog.New(slog.DiscardHandler)})
			s.Close()
			require.NoError(t, n.Close())
			require.ErrorIs(t, err, wire.ErrIO)
			require.ErrorContains(t, err, remedy)

			require.NoError(t, stored.read(t.Context(), ms.start(1, dir).store))
		})
	}
}

// A conditional write needs the current data of its record. If no member has an intact copy of the
// record, the member must keep running anyway.
func TestConditionalWriteOfLostRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 1, replicated.Config{OnlyMember: onlyMember})
		intact, broken := ms.storeEverywhere(1, false), ms.storeEverywhere(2, false)
		// Write a few more records, so that the entry to be damaged is not among the newest. Raft
		// reads the newest entries from memory, not from the disk.
		for i := range 3 {
			require.NoError(t, writeNumber(t.Context(), ms.store(1), "file:later", i))
		}
		ms.damage(1, broken)
		s := ms.store(1)
		require.Error(t, s.Write(t.Context(), 1, broken.key, kv.Write{Data: [][]byte{{1}}, Flags: format.FlagsFile, Timestamp: 6, IfSum: new([64]byte)}))
		require.Eventually(t, func() bool { return intact.read(t.Context(), s) == nil }, time.Minute, 10*time.Millisecond)
	})
}

// A record that is damaged on the only voter does not block the snapshot for a new member.
func TestGrowWithLostRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 1, replicated.Config{LogCapacity: 16})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		intact, broken := ms.storeEverywhere(1, false), ms.storeEverywhere(2, false)
		for i := range 40 {
			require.NoError(t, writeNumber(ctx, ms.store(1), "file:later", i))
		}
		ms.damage(1, broken)
		ms.voters = nil
		added := ms.start(2, t.TempDir()).store
		require.NoError(t, ms.store(1).Member().Do(ctx, func(m *consensus.Member) error { return m.AddLearner(2) }))
		require.Eventually(t, func() bool { return intact.read(ctx, added) == nil }, time.Minute, 10*time.Millisecond)

		// The new member receives the damaged bytes unchanged, so that the record's own checksum
		// still reveals the damage.
		v, err := added.Read(ctx, 1, broken.key, 0, 0)
		require.NoError(t, err)
		defer v.Release()
		want := bytes.Clone(broken.data)
		want[200]++
		require.True(t, bytes.Equal(want, v.Data))
	})
}
