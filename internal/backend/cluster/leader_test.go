package cluster

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A removed machine learns of its removal, and can only come back as a new member.
func TestRemove(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		s.write(s.names[0], 0)
		removed, rest := s.names[2], s.names[:2]
		require.ErrorContains(t, s.at(removed).Remove(t.Context(), "reg9"), `the cluster has no machine named "reg9"`)
		require.NoError(t, s.at(rest[0]).Remove(t.Context(), "reg3"))
		s.requireComplete(rest...)
		status := s.await(removed, "it knows of its removal", func(s *Status) bool { return s.Removed })
		require.Equal(t, "removed from the cluster", status.find(status.Self).String())
		s.write(rest[1], 1)
		s.stop(removed)
		require.ErrorContains(t, s.start(t.Context(), removed, s.names...), "has removed this machine from its cluster")
		require.NoError(t, Control{Dir: s.dirs[removed]}.RequestRejoin())
		s.restart(removed, s.names...)
		s.requireComplete(s.names...)
		s.requireWritten(removed, 2)
	})
}

func TestRemoveTheOnlyVoter(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		voter, learner := s.withRole(RoleLeader)[0], s.withRole(RoleLearner)[0]
		s.write(learner, 0)
		require.NoError(t, s.at(learner).Remove(t.Context(), voter))
		require.ErrorContains(t, s.at(learner).Remove(t.Context(), learner), "the last machine cannot be removed")
		s.requireComplete(learner)
		s.stop(voter)
		s.write(learner, 1)
		s.requireWritten(learner, 2)
	})
}

// The last machine replaces its damaged chunks before the machines with the intact copies leave.
func TestShrinkingToOneMachineRepairsItsChunks(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		last := s.names[0]
		s.write(last, 0)
		s.requireComplete(s.names...)
		s.stop(last)
		s.damage(last, 0)
		s.restart(last, s.names...)
		s.requireComplete(s.names...)
		for _, name := range s.names[1:] {
			require.NoError(t, s.at(last).Remove(t.Context(), name))
		}
		s.requireComplete(last)
		require.NoError(t, readImage(t.Context(), s.disk(last), 0))
	})
}

// damage corrupts a machine's copy of an image's chunk.
func (s *site) damage(name string, i int) {
	s.t.Helper()
	require.True(s.t, s.flip(name, chunkData(i)))
}

// awaitAdviceToStart waits until the status says that a leaving machine is needed for the data, and
// checks that the removal waits for that machine.
func (s *site) awaitAdviceToStart(at, leaving string) {
	s.t.Helper()
	advised := func(s *Status) bool {
		return s.Next.Action == ActionStart && s.Next.Machine == displayName(leaving) && strings.Contains(s.Next.Text, "only intact copy")
	}
	s.await(at, "it advises starting "+leaving, advised)
	time.Sleep(time.Minute)
	status := s.at(at).Status(s.t.Context())
	require.True(s.t, advised(&status), describe(&status))
}

// A learner that is rebooting during its removal may have the only intact copy of a chunk.
func TestShrinkingWaitsForAStoppedLearner(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		voter, learner := s.withRole(RoleLeader)[0], s.withRole(RoleLearner)[0]
		s.write(learner, 0)
		s.requireComplete(s.names...)
		s.stop(learner)
		s.damage(voter, 0)
		require.NoError(t, s.at(voter).Remove(t.Context(), learner))
		s.awaitAdviceToStart(voter, learner)
		s.restart(learner, s.names...)
		s.requireComplete(voter)
		require.NoError(t, readImage(t.Context(), s.disk(voter), 0))
	})
}

// The disk check of a cancelled removal says nothing about the disk at the time of the next
// removal.
func TestEachRemovalChecksTheLastDisk(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		voter, learner := s.withRole(RoleLeader)[0], s.withRole(RoleLearner)[0]
		s.write(learner, 0)
		require.NoError(t, s.at(voter).Remove(t.Context(), learner))
		s.await(learner, "it drains", func(s *Status) bool { return s.find(s.Self).Draining })
		require.NoError(t, s.at(voter).CancelRemoval(t.Context(), learner))
		time.Sleep(5 * time.Second)
		s.damage(voter, 0)
		require.NoError(t, s.at(voter).Remove(t.Context(), learner))
		s.requireComplete(voter)
		require.NoError(t, readImage(t.Context(), s.disk(voter), 0))
	})
}

// With three machines, a cancellation leaves the future voters and one removal unchanged.
func TestRepeatedRemovalChecksTheLastDisk(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		last, others := s.withRole(RoleLeader)[0], s.withRole(RoleVoter)
		s.write(last, 0)
		for _, name := range others {
			require.NoError(t, s.at(last).Remove(t.Context(), name))
		}
		s.await(others[0], "it drains", func(s *Status) bool { return s.find(s.Self).Draining })
		require.NoError(t, s.at(last).CancelRemoval(t.Context(), others[1]))
		time.Sleep(5 * time.Second)
		s.damage(last, 0)
		require.NoError(t, s.at(last).Remove(t.Context(), others[1]))
		s.requireComplete(last)
		require.NoError(t, readImage(t.Context(), s.disk(last), 0))
	})
}

// One machine has missed a chunk, the second has a damaged copy, and the third is down when it is
// removed.
func TestRemovalWaitsForTheOnlyIntactCopy(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		missing, damaged, intact := s.names[0], s.names[1], s.names[2]
		s.stop(missing)
		s.write(damaged, 0)
		s.stop(intact)
		s.damage(damaged, 0)
		s.restart(missing, s.names...)
		s.await(missing, "it finds no intact copy", func(s *Status) bool { return s.find(s.Self).LostChunks == 1 })
		require.NoError(t, s.at(missing).Remove(t.Context(), intact))
		s.awaitAdviceToStart(missing, intact)
		s.restart(intact, s.names...)
		s.requireComplete(missing, damaged)
		require.NoError(t, readImage(t.Context(), s.disk(missing), 0))
	})
}

// A leaving machine fails its health check only when the cluster no longer needs it. It then keeps
// serving until load balancers have noticed. During that time, its removal can still be cancelled.
func TestDrainAndCancel(t *testing.T) {
	longtest.SkipConcurrent(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		leaving, down, other := s.names[0], s.names[1], s.names[2]
		s.stop(down)
		require.NoError(t, s.at(other).Remove(t.Context(), leaving))
		time.Sleep(2 * drainTime)
		self := s.at(leaving).Self()
		require.True(t, self.Leaving && self.Votes && !self.Draining, "it is needed while another machine is down: %+v", self)

		s.restart(down, s.names...)
		s.await(leaving, "it drains", func(s *Status) bool { return s.find(s.Self).Draining })
		time.Sleep(drainTime / 2)
		s.write(leaving, 0)
		require.NoError(t, s.at(leaving).CancelRemoval(t.Context(), leaving))
		require.ErrorContains(t, s.at(other).CancelRemoval(t.Context(), leaving), "is not being removed")
		time.Sleep(2 * drainTime)
		s.requireComplete(s.names...)
	})
}

// Only the member that wrote a chunk knows which member missed the chunk. Even if the writer is
// lost, removing two members must not drop the last copy of the chunk.
func TestRemovalsKeepChunksThatAMemberMissed(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		holder, missing, writer := s.withRole(RoleLeader)[0], s.withRole(RoleVoter)[0], s.withRole(RoleVoter)[1]
		time.Sleep(10 * time.Second)
		s.net.partition(hosts([]string{writer}), hosts([]string{missing}))
		s.write(writer, 0)
		s.kill(writer)
		require.NoError(t, s.at(holder).Remove(t.Context(), writer))
		require.NoError(t, s.at(holder).Remove(t.Context(), holder))
		s.requireComplete(missing)
		s.kill(holder)
		s.requireWritten(missing, 1)
	})
}

// All three voters are removed at once, and are replaced by one new machine or by three.
func TestMigrateToNewMachines(t *testing.T) {
	longtest.SkipConcurrent(t)
	for name, count := range map[string]int{"one": 1, "three": 3} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3+count, func(t *testing.T, s *site) {
				old, fresh := s.names[:3], s.names[3:]
				s.form(old...)
				s.write(old[0], 0)
				for _, name := range fresh {
					s.restart(name, name, old[0])
				}
				for _, name := range old {
					require.NoError(t, s.at(fresh[0]).Remove(t.Context(), name))
				}
				s.requireComplete(fresh...)
				for _, name := range old {
					s.kill(name)
				}
				s.write(fresh[0], 1)
				s.requireWritten(fresh[count-1], 2)
			})
		})
	}
}

func TestSpareTakesOverTheVoteOfAFailedMachine(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 4, func(t *testing.T, s *site) {
		s.form(s.names...)
		failed, spare := s.withRole(RoleVoter)[0], s.withRole(RoleLearner)[0]
		s.kill(failed)
		time.Sleep(takeoverAfter / 2)
		require.False(t, s.at(spare).Self().Votes, "a reboot changes nothing")
		s.await(spare, "one more failure is tolerated", func(s *Status) bool { return s.MayFail == 1 })
	})
}

// A member does not rewrite a membership record that has fields from a newer release, because
// rewriting would drop these fields.
func TestMembershipOfNewerVersionIsKept(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		c := s.at(s.withRole(RoleLeader)[0])
		old, err := c.Store().Metadata(t.Context(), membershipKey)
		require.NoError(t, err)
		require.NoError(t, c.Store().ReplaceMetadata(t.Context(), membershipKey, old, bytes.Replace(old, []byte(`"name"`), []byte(`"zone":"a","name"`), 1)))
		require.ErrorContains(t, c.Remove(t.Context(), "reg2"), "written by a newer version")
		s.write(s.names[0], 0)
	})
}

// While a new machine receives a slow snapshot, no status blames the network or reports a lost
// quorum, and the machine accepts the commands of a migration.
func TestJoiningMachineIsCatchingUp(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 2, func(t *testing.T, s *site) {
		old, joining := s.names[0], s.names[1]
		s.form(old)
		s.write(old, 0)
		large := kv.Write{Data: [][]byte{make([]byte, 1<<20)}, Flags: format.FlagsList, Timestamp: timestamp()}
		require.NoError(t, s.at(old).Store().Write(t.Context(), 1, "large", large))
		s.net.change(func() { s.net.byteTime = 20 * time.Microsecond }) // the snapshot takes 20 seconds
		s.restart(joining, s.names...)

		removed := false
		for s.at(joining).Self().Applied == 0 {
			for _, name := range s.names {
				status := s.at(name).Status(t.Context())
				require.Equal(t, ActionWait, status.Next.Action, describe(&status))
				require.Zero(t, status.MayFail, describe(&status))
			}
			if !removed {
				require.NoError(t, s.at(joining).Remove(t.Context(), old))
				require.Zero(t, s.at(joining).Self().Applied, "the snapshot is too fast for this test")
				removed = true
			}
		}
		require.True(t, removed)
		s.requireComplete(joining)
		s.requireWritten(joining, 1)
	})
}
