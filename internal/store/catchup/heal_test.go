package catchup_test

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The keys of a record, a list, and a chunk begin with these prefixes.
var prefixes = []string{"blob:", "users:", "chunk:"}

// coldStore returns three groups that have the same old blob.
func coldStore(t *testing.T) (*kvtest.Mem, *store.Records) {
	groups := kvtest.NewMem(1, 2, 3)
	s := imagestest.NewStore(t, groups, db.Options{})
	imagestest.PutBlob(t, s, repository, kvtest.Random(100_000, 1))
	time.Sleep(day)
	return groups, s.DB().Records()
}

func start(t *testing.T, records *store.Records, verifies bool) (stop func()) {
	stop = catchup.Start(records, catchup.Options{Rate: 1 << 30, Verifies: verifies, Reconnects: func() uint64 { return 0 }})
	t.Cleanup(stop)
	return stop
}

func verifyAll(t *testing.T, records *store.Records) {
	for prefix := range 256 {
		require.NoError(t, check.VerifyReplicas(t.Context(), records, byte(prefix), nil))
	}
	synctest.Wait()
}

// damagedReplicas reads all replicas of the values with the given prefix.
func damagedReplicas(t *testing.T, groups *kvtest.Mem, records *store.Records, prefix string) (damaged []quorum.Replica) {
	for _, g := range groups.Groups() {
		groups.Lock()
		values := maps.Clone(groups.Values[g])
		groups.Unlock()
		for key, value := range values {
			r := quorum.Replica{Group: g, Flags: value.Flags, Key: key}
			if strings.HasPrefix(key, prefix) && records.Groups().VerifyReplica(t.Context(), r) != nil {
				damaged = append(damaged, r)
			}
		}
	}
	return damaged
}

func TestReportedDamageIsHealedAlthoughTheListingsAgree(t *testing.T) {
	for _, prefix := range prefixes {
		synctest.Test(t, func(t *testing.T) {
			groups, records := coldStore(t)
			groups.Damage(3, prefix)
			records.SuspectReplica(damagedReplicas(t, groups, records, prefix)[0])
			start(t, records, false)
			time.Sleep(time.Minute)
			require.Empty(t, damagedReplicas(t, groups, records, prefix))
			require.Len(t, groups.Keys(3, prefix), 1)
		})
	}
}

func TestColdDataIsHealedWithin28Days(t *testing.T) {
	longtest.Skip(t)
	for _, verifies := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			groups, records := coldStore(t)
			for i, prefix := range prefixes {
				groups.Damage(uint32(i+1), prefix)
			}
			for range 4 { // The days 0, 9, 18, and 27 make up for the days in between.
				stop := start(t, records, verifies)
				time.Sleep(90 * time.Minute)
				stop()
				time.Sleep(9 * day)
			}
			for _, prefix := range prefixes {
				require.Equal(t, verifies, len(damagedReplicas(t, groups, records, prefix)) == 0, prefix)
			}
		})
	}
}

func TestOneIntactReplicaHealsAChunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups, records := coldStore(t)
		groups.Damage(2, "chunk:")
		torn := groups.Values[1][groups.Keys(1, "chunk:")[0]].Data
		clear(torn[len(torn)/2:]) // This includes the name of the chunk's record.
		verifyAll(t, records)
		require.Empty(t, damagedReplicas(t, groups, records, "chunk:"))
	})
}

func TestTwoDamagedReplicasAreReportedAndNotOverwritten(t *testing.T) {
	for _, prefix := range []string{"blob:", "users:"} {
		synctest.Test(t, func(t *testing.T) {
			groups, records := coldStore(t)
			groups.Damage(1, prefix)
			groups.Damage(2, prefix)
			all := func() []map[string]string {
				return []map[string]string{groups.Snapshot(1, prefix), groups.Snapshot(2, prefix), groups.Snapshot(3, prefix)}
			}
			before := all()
			verifyAll(t, records)
			start(t, records, false)
			time.Sleep(time.Hour)
			require.Equal(t, before, all())
			damaged, err := records.DamagedGroups(t.Context())
			require.NoError(t, err)
			require.Equal(t, []uint32{1, 2}, damaged)
			require.Regexp(t, `groups \[1 2\].*run "repair"`, catchup.Obstacle(t.Context(), records))
		})
	}
}

// After a crash inside a write, dnet_ioserv rejects every request for a record until its next
// restart, and may omit the record from its listing.
func TestRejectedReplicaIsReportedEvenIfItIsNotListed(t *testing.T) {
	longtest.Skip(t)
	for _, prefix := range prefixes {
		synctest.Test(t, func(t *testing.T) {
			groups, records := coldStore(t)
			rejected := groups.Keys(3, prefix)[0]
			require.NoError(t, groups.Remove(t.Context(), 3, rejected))
			groups.SetFaults(func(group uint32, _, key string) (_, _ error) {
				if group == 3 && key == rejected {
					return wire.ErrInvalid, nil
				}
				return nil, nil
			}, nil)
			verifyAll(t, records)
			damaged, err := records.DamagedGroups(t.Context())
			require.NoError(t, err)
			require.Equal(t, []uint32{3}, damaged, prefix)

			groups.SetFaults(nil, nil)
			verifyAll(t, records)
			damaged, err = records.DamagedGroups(t.Context())
			require.NoError(t, err)
			require.Empty(t, damaged, prefix)
		})
	}
}

func TestChunkWithoutAnIntactReplicaBecomesAFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups, records := coldStore(t)
		for _, g := range groups.Groups() {
			groups.Damage(g, "chunk:")
		}
		verifyAll(t, records)
		found, err := records.Damaged(t.Context())
		require.NoError(t, err)
		require.Len(t, found, 1)
		require.Equal(t, groups.Keys(1, "blob:")[0], found[0].Name)
	})
}
