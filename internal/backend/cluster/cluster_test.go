package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Three empty machines that are started with the same configuration form a cluster. A machine that
// has lost its disk is replaced by starting it with that configuration again.
func TestThreeMachines(t *testing.T) {
	longtest.SkipConcurrent(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.startAll(s.names...)
		for i := range 10 {
			s.write(s.names[i%3], i)
		}
		lost := s.names[1]
		s.stop(lost)
		s.write(s.names[0], 10)
		s.dirs[lost] = s.newDir()
		s.restart(lost, s.names...)
		s.requireWritten(lost, 11)
		s.requireComplete(s.names...)
		s.stop(s.names[2])
		s.write(lost, 11)
		s.requireWritten(s.names[0], 12)
	})
}

// The bootstrap member can restart even if its stored Raft configuration dates from before the
// other members joined.
func TestBootstrapMemberRestarts(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		i := slices.IndexFunc(s.names, func(name string) bool { return s.at(name).identity().Bootstrap })
		s.stop(s.names[i])
		s.restart(s.names[i], s.names...)
		s.write(s.names[i], 0)
		s.requireWritten(s.names[(i+1)%3], 1)
	})
}

// The bootstrap member waits until it knows its own address. If it recorded another machine's
// address instead, that machine would replace it by joining, and the cluster would never form.
func TestBootstrapMemberCannotReachItself(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		name, id := s.names[1], identity{Member: newID(), Cluster: newID(), Bootstrap: true}
		require.NoError(t, id.save(s.dirs[name]))
		s.net.change(func() { s.net.cut[link{displayName(name), displayName(name)}] = true })
		time.AfterFunc(20*time.Second, s.net.heal)
		s.form(s.names...)
		ms := s.at(name).membership()
		require.Equal(t, &member{ID: id.Member, Name: name}, ms.find(id.Member))
	})
}

// standalone calls f with the store of a machine that has no cluster yet.
func (s *site) standalone(name string, f func(*local.KV)) {
	n, err := s.openNode(s.dirs[name])
	require.NoError(s.t, err)
	f(local.New(n, 1, local.Options{Namespace: "TEST"}))
	require.NoError(s.t, n.Close())
}

// In a cluster of two machines, the learner stores every acknowledged write as long as the learner
// is responsive.
func TestTwoMachines(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		voter, learner := s.withRole(RoleLeader)[0], s.withRole(RoleLearner)[0]
		for i := range 10 {
			s.write(voter, i)
			store := s.at(learner).Store()
			record, _, err := store.Record(t.Context(), store.ID(recordKey(i)))
			require.NoError(t, err)
			require.NotZero(t, record.Index, "the learner has the record")
			_, err = store.LocalChunk(t.Context(), store.ID(chunkKey(i)))
			require.NoError(t, err)
		}
		s.stop(learner)
		s.write(voter, 10)
		s.restart(learner, s.names...)
		s.requireWritten(learner, 11)
	})
}

func TestWrongClockRefusesWrites(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		wrong := s.names[1]
		s.clocks[wrong] = 5 * time.Minute
		s.startAll(s.names...)
		status := s.await(s.names[0], "the clock is reported", func(s *Status) bool { return s.Next.Action == ActionSetClock })
		require.Equal(t, "reg2", status.Next.Machine)
		require.ErrorContains(t, writeRecord(t.Context(), s.at(wrong).Store(), 0), "its clock is 5m0s ahead of the majority; set the clock")
		s.write(s.names[0], 0)
		s.write(s.names[2], 1)
	})
}

// A registry that has run standalone can join a cluster as long as it has no images. This happens,
// for example, when installing the package has started the registry.
func TestRegistriesThatRanAlone(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		for _, name := range s.names {
			s.standalone(name, func(store *local.KV) {
				require.NoError(t, store.Write(t.Context(), 1, "note", kv.Write{Data: [][]byte{[]byte(name)}, Flags: format.FlagsUnlisted}))
			})
		}
		s.startAll(s.names...)
		notes := map[string]bool{}
		for _, name := range s.names {
			v, err := s.at(name).Store().Read(t.Context(), 1, "note", 0, 0)
			require.NoError(t, err)
			notes[string(v.Data)] = true
		}
		require.Len(t, notes, 1, "all members have the record of the bootstrap member")
	})
}

// A member starts even without a quorum, so that it can serve its local data.
func TestStartWithoutQuorum(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		for _, name := range s.names {
			s.kill(name)
		}
		for _, name := range s.names {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			require.NoError(t, s.start(ctx, name, s.names...))
			cancel()
			s.kill(name)
		}
	})
}
