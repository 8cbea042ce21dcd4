package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// recover runs Recover on a stopped machine.
func (s *site) recover(name string) error {
	// Recover does not use the simulated network, so it would look for the other machines on the
	// real network. Without the path of the secret, it does not look for them.
	if s.net != nil {
		id, err := loadIdentity(s.dirs[name])
		require.NoError(s.t, err)
		id.Secret = ""
		require.NoError(s.t, id.save(s.dirs[name]))
	}
	n, err := s.openNode(s.dirs[name])
	require.NoError(s.t, err)
	_, err = Recover(s.t.Context(), n, s.dirs[name], 1)
	require.NoError(s.t, n.Close())
	return err
}

// After two of three machines were lost, Recover turns the third machine into a new cluster, which
// other machines can join.
func TestRecover(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, 3)
	s.startAll(s.names...)
	for i := range 5 {
		s.write(s.names[i%3], i)
	}
	s.requireComplete(s.names...)
	survivor := s.names[2]
	// A write returns when a majority has stored it, so the third copy may still be in transit.
	for i := range 5 {
		require.Eventually(t, func() bool { return readImage(t.Context(), s.disk(survivor), i) == nil }, time.Minute, 10*time.Millisecond)
	}
	s.stop(survivor)
	require.ErrorContains(t, s.recover(survivor), "can still be reached")
	s.stop(s.names[0])
	s.stop(s.names[1])
	require.NoError(t, s.recover(survivor))
	old := s.dirs[s.names[0]]
	s.dirs[s.names[0]], s.dirs[s.names[1]] = s.newDir(), s.newDir()
	s.form(s.names...)
	for _, name := range s.names {
		s.requireWritten(name, 5)
	}
	s.stop(s.names[0])
	s.dirs[s.names[0]] = old
	require.ErrorContains(t, s.start(t.Context(), s.names[0], s.names...), "was recovered from this machine's cluster; run \"cluster rejoin --export")

	// Without a quorum, no machine can be removed.
	s.stop(s.names[1])
	require.ErrorContains(t, Control{Dir: s.dirs[survivor]}.Remove(t.Context(), s.names[0]), "The cluster has no quorum")
}

// A data directory is moved to another machine and recovered on that machine. The member takes the
// new machine's name, so that the original machine can join under its own name.
func TestRecoveredElsewhere(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.startAll(s.names...)
		for i := range 3 {
			s.write(s.names[i], i)
		}
		s.requireComplete(s.names...)
		for _, name := range s.names {
			s.stop(name)
		}
		s.dirs[s.names[0]] = s.dirs[s.names[1]]
		s.dirs[s.names[1]], s.dirs[s.names[2]] = s.newDir(), s.newDir()
		require.NoError(t, s.recover(s.names[0]))
		s.form(s.names...)
		s.requireWritten(s.names[1], 3)
	})
}

// A machine is recovered although the majority is still running and was only unreachable. Both
// clusters then keep running and report the split, until the operator makes the machines of the old
// cluster rejoin.
func TestRecoverBesideAHiddenMajority(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		recovered, old := s.names[2], s.names[:2]
		s.write(recovered, 0)
		s.isolate(recovered)
		s.stop(recovered)
		require.NoError(t, s.recover(recovered))
		s.restart(recovered, s.names...)
		s.write(recovered, 1)
		s.net.heal()
		for _, name := range s.names {
			status := s.await(name, "the split is reported", (*Status).IsSplit)
			require.Equal(t, ActionRejoin, status.Next.Action)
			require.Contains(t, hosts(old), status.Next.Machine)
		}
		s.write(old[0], 2)
		s.stop(recovered)
		s.restart(recovered, s.names...)
		for _, name := range old {
			s.stop(name)
			require.NoError(t, Control{Dir: s.dirs[name]}.RequestRejoin())
			s.restart(name, s.names...)
		}
		s.requireComplete(s.names...)
		s.requireWritten(old[0], 2)
		require.Error(t, readImage(t.Context(), s.at(old[0]).Store(), 2), "the push to the old cluster was discarded")
	})
}

// The operator runs "cluster recover" on two survivors, and starts them while they cannot reach
// each other.
func TestTwoRecoveredClustersReportTheSplit(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		for _, name := range s.names {
			s.stop(name)
		}
		survivors := s.names[:2]
		s.isolate(survivors[0])
		for _, name := range survivors {
			require.NoError(t, s.recover(name))
			s.restart(name, s.names...)
		}
		s.net.heal()
		for i, name := range survivors {
			status := s.await(name, "the split is reported", (*Status).IsSplit)
			require.Contains(t, status.Advice(), quote(survivors[1-i]))
		}
		s.stop(survivors[1])
		s.dirs[survivors[1]] = s.newDir()
		s.restart(survivors[1], s.names...)
		s.requireComplete(survivors...)
	})
}

// The recovered machine lacks an old chunk. Another machine of the old cluster still has the chunk,
// and rejoins after the new cluster has already grown again. That machine must not discard the
// chunk as garbage.
func TestRecoveredClusterGetsChunksFromSurvivors(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 4, func(t *testing.T, s *site) {
		old := s.names[:3]
		recovered, survivor, lost := old[0], old[1], old[2]
		s.form(old...)
		s.stop(recovered)
		require.NoError(t, writeOldChunk(t.Context(), s.at(survivor).Store(), 0, 30*24*time.Hour))
		s.stop(survivor)
		s.stop(lost)
		s.dirs[lost] = s.newDir()
		require.NoError(t, s.recover(recovered))
		require.NoError(t, s.recover(recovered), "a second run keeps the predecessor")
		s.form(recovered, lost, s.names[3])
		require.NoError(t, writeRecord(t.Context(), s.at(recovered).Store(), 0))
		require.NoError(t, Control{Dir: s.dirs[survivor]}.RequestRejoin())
		s.restart(survivor, s.names...)
		s.requireComplete(s.names...)
		s.stop(survivor)
		s.requireWritten(recovered, 1)
	})
}

func TestInterruptedRecoveryDoesNotStart(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *site) {
		s.form(s.names...)
		s.stop(s.names[0])
		n, err := s.openNode(s.dirs[s.names[0]])
		require.NoError(t, err)
		// This fails, because the node has no group 2.
		_, err = Recover(t.Context(), n, s.dirs[s.names[0]], 2)
		require.Error(t, err)
		require.NoError(t, n.Close())
		require.ErrorContains(t, s.start(t.Context(), s.names[0], s.names...), `"cluster recover" was interrupted`)
		require.NoError(t, s.recover(s.names[0]))
		s.form(s.names...)
	})
}
