package check_test

import (
	"bytes"
	"fmt"
	"io"
	"math/bits"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// incident describes a loss of disks. In the masks, bit 0 stands for group 1.
type incident struct {
	groups      int
	late        int  // the groups that start only after the loss
	initialized bool // a registry has marked all groups as in sync before the loss
	wiped       int  // the groups that get new disks
	down        int  // the groups that are down for a while after the loss
	restart     bool // a new process takes over after the loss
}

func allIncidents() (all []incident) {
	for _, in := range []incident{{groups: 2}, {groups: 2, initialized: true}, {groups: 3}, {groups: 3, initialized: true}, {groups: 3, late: 0b100}} {
		every := 1<<in.groups - 1
		for in.wiped = range every {
			if in.wiped&in.late != 0 || in.wiped|in.late == every {
				continue // a late group has nothing to lose, and one replica must survive
			}
			for _, in.down = range []int{0, 0b001, 0b010, 0b100}[:in.groups+1] {
				for _, in.restart = range []bool{false, true} {
					all = append(all, in)
				}
			}
		}
	}
	return all
}

// needsOperator reports whether the groups without data form a majority, which may have
// acknowledged a write that no other group has.
func (in incident) needsOperator() bool {
	empty := in.wiped | in.late
	if in.restart && !in.initialized && in.down|empty == 1<<in.groups-1 && in.groups-bits.OnesCount(uint(in.down)) > in.groups/2 {
		return false // the new process has mistaken the empty groups for a new store, and has marked them
	}
	return bits.OnesCount(uint(empty)) > in.groups/2
}

// Every loss of disks has an exit. The registry recovers by itself if the intact groups must have
// every acknowledged write, and otherwise names the command that does. Either way, each group then
// has all data.
func TestEveryLossOfDisksHasAnExit(t *testing.T) {
	longtest.Skip(t)
	for _, in := range allIncidents() {
		t.Run(fmt.Sprintf("%+v", in), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				groups := startNewGroups([]uint32{1, 2, 3}[:in.groups]...)
				s := newStore(t, groups)
				if in.initialized {
					require.NoError(t, backfill(t, s))
				}
				groups.setDown(in.late)
				writeSamples(t, s)
				for i, g := range groups.Groups() {
					if in.wiped>>i&1 == 1 {
						groups.ReplaceDisk(g)
					}
				}
				if in.restart {
					s = newStore(t, groups)
				}
				groups.setDown(in.down)
				acknowledged := writeTag(t, s, "tag:r:later") == nil
				if in.down != 0 {
					require.ErrorIs(t, backfill(t, s), kvtest.ErrDown)
					require.ErrorIs(t, newChecker(t, s).AcceptLoss(t.Context()), kvtest.ErrDown)
				}
				synctest.Wait()
				groups.setDown(0)

				err := backfill(t, s)
				require.Equal(t, in.needsOperator(), quorum.MajorityLost(s.Probe(t.Context())), "the backfill returned: %v", err)
				if in.needsOperator() {
					require.ErrorIs(t, err, check.ErrMajorityLost)
					groups.requireNoneMissing(t, s, []string{"blob:x"}, nil)
					err = newChecker(t, newStore(t, groups)).AcceptLoss(t.Context())
				}
				require.NoError(t, err)
				require.True(t, areInSync(s))
				requireSamples(t, groups, s)
				if acknowledged {
					groups.requireNoneMissing(t, s, []string{"tag:r:later"}, nil)
				}
			})
		})
	}
}

// If AcceptLoss is interrupted, the empty groups must not form a quorum, and a second run succeeds.
func TestInterruptedAcceptLoss(t *testing.T) {
	for allowed, finished := 0, false; !finished; allowed++ {
		synctest.Test(t, func(t *testing.T) {
			groups := startNewGroups(1, 2, 3)
			groups.SetDown(3, true)
			writeSamples(t, newStore(t, groups))
			groups.ReplaceDisk(1)
			groups.SetDown(3, false)
			left := allowed
			groups.SetFaults(func(_ uint32, op, _ string) (before, after error) {
				if op == "write" || op == "mark in sync" {
					if left--; left < 0 {
						return kvtest.ErrDown, nil
					}
				}
				return nil, nil
			}, nil)
			s := newStore(t, groups)
			finished = newChecker(t, s).AcceptLoss(t.Context()) == nil
			synctest.Wait()
			groups.requireNoneMissing(t, s, []string{"blob:x"}, []string{fmt.Sprint(allowed, " writes")})

			require.NoError(t, newChecker(t, s).AcceptLoss(t.Context()))
			require.NoError(t, backfill(t, s))
			require.True(t, areInSync(s))
			requireSamples(t, groups, s)
		})
	}
}

// AcceptLoss is the last resort, so a damaged record in a remaining group must not stop it.
func TestAcceptLossWithDamagedRecord(t *testing.T) {
	for _, wiped := range [][]uint32{{1}, {1, 3}} {
		for i, keys := 0, 1; i < keys; i++ {
			synctest.Test(t, func(t *testing.T) {
				groups := startNewGroups(1, 2, 3)
				writeSamples(t, newStore(t, groups))
				for _, g := range wiped {
					groups.ReplaceDisk(g)
				}
				all := slices.Sorted(slices.Values(groups.Keys(2, "")))
				keys = len(all)
				groups.Damage(2, all[i])
				s := newStore(t, groups)
				if err := backfill(t, s); err != nil {
					require.ErrorContains(t, err, "scrub --accept-loss")
				}
				require.NoError(t, newChecker(t, s).AcceptLoss(t.Context()), "%s is damaged, and %v are wiped", all[i], wiped)
				require.True(t, areInSync(s))
			})
		}
	}
}

var sampleBlob = kvtest.Random(2*format.InlineLimit, 1)

// writeSamples writes a record with a chunk, a list, and a ballot.
func writeSamples(t *testing.T, s *store.Records) {
	w := s.NewWriter(t.Context(), "blob:x")
	_, err := w.Write(sampleBlob)
	require.NoError(t, err)
	content, inline, err := w.Flush(t.Context())
	require.NoError(t, err)
	require.NoError(t, s.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: s.Now(), Name: "blob:x", Content: content, Inline: inline}))
	require.NoError(t, s.Append(t.Context(), "users:x", format.Add("app", s.Now())))
	_, err = s.Decide(t.Context(), "ballot:x", []byte("first"))
	require.NoError(t, err)
	synctest.Wait()
}

// requireSamples requires that each group has the data of writeSamples, and that every majority
// knows the decided value.
func requireSamples(t *testing.T, groups newGroups, s *store.Records) {
	for _, g := range groups.Groups() {
		alone := newStore(t, oneGroup{groups.Mem, g})
		list, err := alone.List(t.Context(), "users:x")
		require.NoError(t, err)
		require.Equal(t, 1, list.Len(), "group %d", g)
		rec, err := alone.Read(t.Context(), "blob:x")
		require.NoError(t, err)
		require.True(t, rec.Exists(), "group %d", g)
		reader := alone.Reader(t.Context(), rec, 0, -1)
		blob, err := io.ReadAll(reader)
		require.NoError(t, err, "group %d", g)
		require.NoError(t, reader.Close())
		require.True(t, bytes.Equal(sampleBlob, blob), "group %d", g)

		groups.SetDown(g, len(groups.Groups()) > 2)
		decided, err := s.Decided(t.Context(), "ballot:x")
		require.NoError(t, err)
		require.Equal(t, "first", string(decided), "without group %d", g)
		synctest.Wait()
		groups.SetDown(g, false)
	}
}
