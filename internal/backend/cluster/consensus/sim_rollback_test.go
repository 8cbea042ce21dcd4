package consensus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Rolling back disks breaks Raft's assumptions, so acknowledged writes can be lost and histories
// are not linearizable. The remaining guarantee is that members which serve reads together have the
// same records.

// rollBack randomly does one of two things, or nothing. It saves a copy of the given server's disk,
// or it restores a random subset of all servers from their saved copies. During a restore, the
// other servers may have an outage.
func (w *world) rollBack(s *server) {
	switch n := w.rng.IntN(5000); {
	case n < 10:
		s.image = maps.Clone(s.disk.now)
	case n < 12:
		outage := w.rng.IntN(2) == 0
		for _, s := range w.servers {
			restore := s.image != nil && w.rng.IntN(2) == 0
			if s.member != nil && (restore || outage && w.rng.IntN(4) > 0) {
				w.crash(s)
			}
			if restore {
				s.disk.now, s.disk.stable, s.stopped = maps.Clone(s.image), maps.Clone(s.image), nil
			}
		}
	}
}

// isRollbackError reports whether a member has stopped because it detected a rollback.
func isRollbackError(err error) bool {
	return errors.Is(err, ErrDiverged) || errors.Is(err, ErrLostEntries)
}

// checkReaders ends all faults, and compares the records of the members that then complete a
// linearizable read through the same leader. It returns a description of the violated guarantee, or
// "" if there is none.
func (w *world) checkReaders() string {
	w.heal()
	for range 300 {
		w.round()
	}
	for _, s := range w.servers {
		if s.member != nil {
			s.member.ReadIndex(finalRead)
		}
	}
	for range 50 {
		w.round()
	}
	if w.violation != "" {
		return w.violation
	}
	readers := map[uint64]*server{} // keyed by the ID of the reader's leader
	for _, s := range w.servers {
		if s.member == nil || !s.served {
			continue
		}
		w.readers++
		leader := s.member.status().Leader
		if readers[leader] == nil {
			readers[leader] = s
		}
		for _, k := range keys {
			if a, b := readers[leader], s; !same(a.disk.now[k], b.disk.now[k]) {
				return fmt.Sprintf("members %d and %d serve different records: %v and %v", a.id, b.id, a.disk.now[k], b.disk.now[k])
			}
		}
	}
	if leaders := slices.Sorted(maps.Keys(readers)); len(leaders) > 1 && w.fixedMembership {
		return fmt.Sprintf("the leaders %v serve reads at the same time", leaders)
	}
	return ""
}

// finalRead is the request ID that checkReaders uses for its reads.
const finalRead = 1

// runWithRollbacks simulates a group whose disks are rolled back. It returns a description of the
// violated guarantee, or "" if there is none.
func runWithRollbacks(t *testing.T, seed uint64, plant string) (*world, string) {
	w := newWorld(t, seed, plant, true)
	for i := 0; i < steps && w.violation == ""; i++ {
		w.step()
	}
	return w, w.checkReaders()
}

func TestSimulationWithRollbacks(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	diverged, lost, readers := 0, 0, 0
	for seed := range seedtest.Range(t, 0, 40) {
		w, violation := runWithRollbacks(t, seed, "")
		require.Empty(t, violation)
		diverged, lost, readers = diverged+w.diverged, lost+w.lostEntries, readers+w.readers
	}
	t.Logf("%d members served reads, %d diverged, %d had lost entries", readers, diverged, lost)
	if seedtest.IsDefault() {
		require.Positive(t, readers)
		require.Positive(t, diverged)
		require.Positive(t, lost)
	}
}
