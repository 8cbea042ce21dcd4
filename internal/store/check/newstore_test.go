package check_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/bits"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// newGroups behaves like the groups of new servers: each starts with a recorded loss, because it is
// empty, and its sync state is unknown while it is down.
type newGroups struct{ *kvtest.Mem }

func startNewGroups(ids ...uint32) newGroups {
	groups := newGroups{kvtest.NewMem(ids...)}
	for _, g := range ids {
		groups.ReplaceDisk(g)
	}
	return groups
}

func (s newGroups) SyncState(ctx context.Context, group uint32) (kv.SyncState, error) {
	if _, err := s.Read(ctx, group, "missing", 0, 0); !kv.IsNotFound(err) {
		return kv.SyncState{}, err
	}
	return s.Mem.SyncState(ctx, group)
}

func (s newGroups) RefreshSyncState(ctx context.Context, group uint32) (kv.SyncState, error) {
	return s.SyncState(ctx, group)
}

func newChecker(t *testing.T, s *store.Records) *check.Checker {
	c := check.NewChecker(s, check.Options{Repair: true, Incomplete: true})
	return c
}

func writeTag(t *testing.T, s *store.Records, name string) error {
	return s.Groups().WriteRecord(t.Context(), &format.Record{Name: name, State: format.StateLive, Timestamp: s.Groups().Clock.Next()})
}

// backfill runs the rounds of a registry's background task that initialize and backfill a store.
func backfill(t *testing.T, s *store.Records) error {
	c := newChecker(t, s)
	if _, err := c.Backfill(t.Context()); err != nil {
		return err
	}
	_, err := c.Backfill(t.Context())
	return err
}

// From the first write to a new store, an acknowledged record survives the loss of a minority of
// the disks, whichever groups are running and whether or not a registry has ever seen them all.
func TestNewStoreSurvivesLostDisks(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			groups := startNewGroups([]uint32{1, 2, 3, 4, 5}[:3+seed%2*2]...)
			n := len(groups.Groups())
			s, steps := newStore(t, groups), []string{fmt.Sprint("seed ", seed)}
			var acknowledged []string
			wiped := 0
			recoverAll := func() {
				err := backfill(t, s)
				if wiped > 0 && errors.Is(err, check.ErrMajorityLost) {
					// The groups that have missed the first write look like more wiped groups.
					err = newChecker(t, s).AcceptLoss(t.Context())
				}
				require.NoError(t, err, "%q", steps)
				require.True(t, areInSync(s), "%q", steps)
			}
			for step := range 8 {
				switch action := random.IntN(10); {
				case action < 5:
					name, down := fmt.Sprint("tag:r:", step), random.IntN(1<<n)&random.IntN(1<<n)
					groups.setDown(down)
					err := writeTag(t, s, name)
					if err == nil {
						acknowledged = append(acknowledged, name)
					}
					steps = append(steps, fmt.Sprintf("write %s while %b are down: %v", name, down, err))
				case action < 8 && wiped < n/2:
					g := uint32(1 + random.IntN(n))
					groups.ReplaceDisk(g)
					wiped, steps = wiped+1, append(steps, fmt.Sprint("wipe ", g))
				case action == 8:
					// A process that has seen only empty groups assumes a new store, so let it see
					// all groups.
					s, steps = newStore(t, groups), append(steps, "new process")
					s.Probe(t.Context())
				case action == 9:
					recoverAll()
					wiped, steps = 0, append(steps, "backfill")
				}
				synctest.Wait()
				groups.requireNoneMissing(t, s, acknowledged, steps)
			}
			recoverAll()
			groups.requireNoneMissing(t, s, acknowledged, steps)
		})
	}
}

// setDown stops the groups whose bits are set, and starts the other groups.
func (s newGroups) setDown(mask int) {
	for i, g := range s.Groups() {
		s.SetDown(g, mask>>i&1 == 1)
	}
}

// requireNoneMissing reads records from every majority of the groups. A read may fail, but must not
// report a record as missing. Writes are refused, because a read repair would hide later faults.
func (s newGroups) requireNoneMissing(t *testing.T, records *store.Records, names, steps []string) {
	s.SetFaults(func(_ uint32, op, _ string) (before, after error) {
		if op == "write" {
			return kvtest.ErrDown, nil
		}
		return nil, nil
	}, nil)
	n := len(s.Groups())
	for down := range 1 << n {
		if bits.OnesCount(uint(down)) != n/2 {
			continue
		}
		s.setDown(down)
		for _, name := range names {
			rec, err := records.Groups().ReadRecord(t.Context(), name)
			require.False(t, err == nil && rec == nil, "%s is missing while %b are down, after %q", name, down, steps)
		}
		synctest.Wait()
	}
	s.setDown(0)
	s.SetFaults(nil, nil)
}

// Two of three disks are lost. Their groups must not pass as in sync, even if a new process has
// mistaken them for a new store. The remedy that the error names restores the quorum.
func TestMajorityLostInNewStore(t *testing.T) {
	for name, lose := range map[string]func(t *testing.T, groups newGroups){
		"before the first serve": func(_ *testing.T, groups newGroups) {
			groups.ReplaceDisk(1)
			groups.ReplaceDisk(2)
		},
		"a process writes while the intact group is down": func(t *testing.T, groups newGroups) {
			require.NoError(t, backfill(t, newStore(t, groups)))
			groups.ReplaceDisk(1)
			groups.ReplaceDisk(2)
			groups.SetDown(3, true)
			require.NoError(t, writeTag(t, newStore(t, groups), "tag:r:later"))
			groups.SetDown(3, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			groups := startNewGroups(1, 2, 3)
			require.NoError(t, writeTag(t, newStore(t, groups), "tag:r:v1"))
			lose(t, groups)
			s := newStore(t, groups)
			require.ErrorIs(t, backfill(t, s), check.ErrMajorityLost)
			require.False(t, quorum.CanRead(s.Probe(t.Context())))
			require.True(t, quorum.MajorityLost(s.Probe(t.Context())))

			require.NoError(t, newChecker(t, s).AcceptLoss(t.Context()))
			require.True(t, areInSync(s))
			rec, err := s.Groups().ReadRecordEverywhere(t.Context(), "tag:r:v1")
			require.NoError(t, err)
			require.NotNil(t, rec)
		})
	}
}

// failingMarks is a store whose marks fail after a number of them, as when a process is killed.
type failingMarks struct {
	newGroups
	left chan struct{}
}

func (s failingMarks) MarkBootstrap(ctx context.Context, group uint32, lost format.Timestamp, count int) error {
	select {
	case <-s.left:
		return s.Mem.MarkBootstrap(ctx, group, lost, count)
	default:
		return kvtest.ErrDown
	}
}

// An interrupted bootstrap neither blocks the next process nor leaves its writes unprotected.
func TestInterruptedBootstrap(t *testing.T) {
	const marks = 2 * 2 // two phases for two groups
	for done := range marks {
		groups := startNewGroups(1, 2, 3)
		groups.SetDown(3, true)
		killed := failingMarks{groups, make(chan struct{}, done)}
		for range done {
			killed.left <- struct{}{}
		}
		require.Error(t, writeTag(t, newStore(t, killed), "tag:r:refused"))
		s := newStore(t, groups)
		require.True(t, quorum.CanRead(s.Probe(t.Context())))
		require.NoError(t, writeTag(t, s, "tag:r:v1"))
		for g := range uint32(2) {
			state, err := groups.SyncState(t.Context(), g+1)
			require.NoError(t, err)
			require.Equal(t, 2, state.BootstrapCount, "group %d after %d marks", g+1, done)
		}
	}
}

// A command writes to two new servers. One of them gets a new disk, and the third server starts for
// the first time. The advised command then copies the record to both.
func TestServerIsWipedBeforeTheThirdStarts(t *testing.T) {
	t.Parallel()
	servers := startServers(t)
	servers[2].stop()
	require.True(t, t.Run("a command writes", func(t *testing.T) {
		writeRecord(t, openStore(t, servers, 1, 2, 3).Groups(), "tag:r:v1", "text")
	}))
	servers[0].stop()
	require.NoError(t, os.RemoveAll(servers[0].dir))
	servers[0].start()
	servers[2].start()
	s := openRegistry(t, servers, 1, 2, 3)
	require.ErrorIs(t, backfill(t, s), check.ErrMajorityLost)
	require.NoError(t, newChecker(t, openStore(t, servers, 1, 2, 3)).AcceptLoss(t.Context()))
	require.Eventually(t, func() bool { return areInSync(s) }, waitTimeout, pollInterval)
	servers[1].stop()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		rec, err := s.Groups().ReadRecord(context.Background(), "tag:r:v1")
		assert.NoError(t, err)
		assert.NotNil(t, rec)
	}, waitTimeout, pollInterval)
}

// A backfill copies only the registry's records, and warns if that leaves others behind.
func TestBackfillReportsSkippedRecords(t *testing.T) {
	for _, foreign := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			groups := startNewGroups(1, 2, 3)
			var log bytes.Buffer
			s, err := store.New(groups, store.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
			require.NoError(t, err)
			defer s.Close()
			require.NoError(t, backfill(t, s))
			for _, g := range groups.Groups() {
				require.NoError(t, groups.Write(t.Context(), g, "routes:", kv.Write{Data: [][]byte{{1}}, Flags: format.FlagsRoutes}))
				for i := range foreign {
					require.NoError(t, groups.Write(t.Context(), g, fmt.Sprint("images/", i), kv.Write{Data: [][]byte{{1}}}))
				}
			}
			groups.ReplaceDisk(1)
			require.NoError(t, backfill(t, s))
			if foreign == 0 {
				require.NotContains(t, log.String(), "level=WARN")
			} else {
				require.Regexp(t, `level=WARN .*not copied.*import-v1.* group=1 records=2`, log.String())
			}
		})
	}
}
