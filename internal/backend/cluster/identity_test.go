package cluster

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A copy of a stopped member's data directory continues as the same member, even on a machine with
// another name.
func TestDirectoriesMove(t *testing.T) {
	longtest.Skip(t)
	for name, test := range map[string]struct{ moved, restarted int }{
		"one member, while its peers keep running": {1, 1},
		"one, with a restart of all":               {1, 3},
		"all":                                      {3, 3},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 6, func(t *testing.T, s *site) {
				old := s.names[:3]
				s.form(old...)
				s.write(old[0], 0)
				id := s.at(old[0]).Self().ID
				names := append(s.names[3:3+test.moved:3+test.moved], old[test.moved:]...)
				for _, name := range old[:test.restarted] {
					s.stop(name)
				}
				for i := range test.moved {
					s.dirs[names[i]] = s.copyDir(old[i])
				}
				for _, name := range names[:test.restarted] {
					s.restart(name, names...)
				}
				s.requireComplete(names...)
				s.await(names[2], "the new names are stored", func(s *Status) bool {
					return len(without(hosts(names), s.names(func(*State) bool { return true })...)) == 0
				})
				require.Equal(t, id, s.at(names[0]).Self().ID)
				s.requireWritten(names[0], 1)
			})
		})
	}
}

// An operator copies cluster.json from a stopped peer. The machine must not run its own log under
// the peer's ID.
func TestIdentityOfAnotherMachineIsRefused(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		s.write(s.names[0], 0)
		for i, name := range s.names {
			peer, file := s.names[(i+1)%3], filepath.Join(s.dirs[name], identityFile)
			s.stop(name)
			s.stop(peer)
			require.NoError(t, os.Rename(file, file+".backup"))
			copied, err := loadIdentity(s.dirs[peer])
			require.NoError(t, err)
			require.NoError(t, copied.save(s.dirs[name]))
			require.ErrorContains(t, s.start(t.Context(), name, s.names...), "cluster.json belongs to another machine")
			s.restart(peer, s.names...)
			if i%2 == 0 {
				require.NoError(t, os.Rename(file+".backup", file))
			} else {
				require.NoError(t, Control{Dir: s.dirs[name]}.RequestRejoin())
			}
			s.restart(name, s.names...)
			s.requireComplete(s.names...)
			require.Equal(t, copied.Member, s.at(peer).Self().ID, "the peer must keep its place")
			s.requireWritten(name, 1)
		}
	})
}

func TestOnlyMemberWithoutItsLogIsRefused(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *site) {
		name := s.names[0]
		s.form(name)
		s.stop(name)
		s.wipeStore(name)
		require.ErrorContains(t, s.start(t.Context(), name, name), "has lost its data")
		require.NoError(t, os.Remove(filepath.Join(s.dirs[name], identityFile)))
		s.form(name)
	})
}

// A member acknowledges a push, and then loses its store, but not cluster.json. No running machine
// knows of the push. The member must not form a majority with the machine that has missed the push,
// because the push would be lost.
func TestMemberWithoutItsLogDoesNotVote(t *testing.T) {
	longtest.Skip(t)
	for name, bootstrap := range map[string]bool{"the bootstrap member": true, "another member": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, func(t *testing.T, s *site) {
				s.form(s.names...)
				wiped := s.names[slices.IndexFunc(s.names, func(name string) bool { return s.at(name).identity().Bootstrap == bootstrap })]
				intact, behind := without(s.names, wiped)[0], without(s.names, wiped)[1]
				s.stop(behind)
				s.write(intact, 0)
				s.stop(intact)
				s.stop(wiped)
				s.wipeStore(wiped)
				s.restart(behind, s.names...)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				started := make(chan error, 1)
				go func() { started <- s.start(ctx, wiped, s.names...) }()
				time.Sleep(30 * time.Second)
				require.Error(t, writeRecord(t.Context(), s.at(behind).Store(), 1))
				s.restart(intact, s.names...)
				require.NoError(t, <-started)
				s.requireComplete(s.names...)
				s.requireWritten(wiped, 1)
			})
		})
	}
}

// A clone is a second process that runs on a copy of a member's data directory. It is refused,
// whether it can reach the original member or only the other members.
func TestCloneIsRefused(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 4, func(t *testing.T, s *site) {
		names, original, clone := s.names[:3], s.names[1], s.names[3]
		s.form(names...)
		s.stop(original)
		s.dirs[clone] = s.copyDir(original)
		s.restart(original, names...)
		require.ErrorContains(t, s.start(t.Context(), clone, names...), `is a clone of the data directory of "reg2"`)
		s.net.partition(hosts([]string{clone}), hosts([]string{original}))
		require.ErrorContains(t, s.start(t.Context(), clone, s.names...), "this data directory is a clone")

		// This time the clone starts in isolation, and connects to the cluster later.
		s.isolate(clone)
		s.restart(clone, s.names...)
		s.net.heal()
		s.await(clone, "it is told to switch off", func(s *Status) bool { return s.Clone && s.Next.Action == ActionSwitchOff })
		time.Sleep(time.Minute)
		s.requireComplete(names...)
		s.write(original, 0)
	})
}

// If a cluster has only one voter, a clone of that voter has a quorum by itself. The learner must
// keep following the original voter.
func TestCloneOfTheOnlyVoterIsRefused(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		names, clone := s.names[:2], s.names[2]
		s.form(names...)
		original := s.withRole(RoleLeader)[0]
		s.stop(original)
		s.dirs[clone] = s.copyDir(original)
		s.restart(original, names...)
		s.isolate(clone)
		s.restart(clone, s.names...)
		s.write(clone, 1)
		s.net.heal()
		s.await(clone, "it is told to switch off", func(s *Status) bool { return s.Clone })
		time.Sleep(time.Minute)
		require.ErrorContains(t, writeRecord(t.Context(), s.at(clone).Store(), 2), "it is a clone")
		s.write(original, 0)
		s.requireComplete(names...)
	})
}

// A member that is restored from a disk snapshot rejoins under a new ID. It does not fetch the
// chunks that it already has.
func TestRolledBackMemberRejoinsWithItsChunks(t *testing.T) {
	longtest.SkipConcurrent(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		leader, restored := s.withRole(RoleLeader)[0], s.withRole(RoleVoter)[0]
		for i := range 10 {
			s.write(leader, i)
		}
		s.requireComplete(s.names...)
		s.stop(restored)
		snapshot := s.copyDir(restored)
		s.restart(restored, s.names...)
		s.write(leader, 10)
		s.requireComplete(s.names...)
		id := s.at(restored).Self().ID
		s.stop(restored)
		// Transfer the leadership, because a new leader does not know which entries the stopped
		// member had acknowledged. The rollback must then be detected from the log index that the
		// member reported in earlier status responses.
		other := without(s.names, leader, restored)[0]
		to := uint64(s.at(other).Self().ID)
		require.NoError(t, s.at(leader).Store().Member().Do(t.Context(), func(m *consensus.Member) error { m.TransferLeadership(to); return nil }))
		s.await(other, "it leads", func(s *Status) bool { return s.find(s.Self).Leads })
		s.dirs[restored] = snapshot
		s.restart(restored, s.names...)
		s.await(leader, "the old ID has left", func(s *Status) bool { return s.find(id) == nil })
		s.requireComplete(s.names...)
		require.EqualValues(t, len(storedChunk(10)), s.at(restored).Store().Progress().Fetched)
		s.kill(leader)
		s.requireWritten(restored, 11)
	})
}

// A member acknowledges a write, and stops before any status request has reported that write. The
// leader then changes, and the member's disk is rolled back. The rollback is detected, because the
// previous leader still knows what the member had acknowledged.
func TestPreviousLeaderWitnessesRollback(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		leader, restored, other := s.withRole(RoleLeader)[0], s.withRole(RoleVoter)[0], s.withRole(RoleVoter)[1]
		s.stop(restored)
		snapshot := s.copyDir(restored)
		s.restart(restored, s.names...)
		s.requireComplete(s.names...)
		id, to := s.at(restored).Self().ID, uint64(s.at(other).Self().ID)
		s.write(restored, 0)
		// Give the acknowledgment time to reach the leader.
		time.Sleep(10 * minDelay)
		s.stop(restored)
		time.Sleep(5 * time.Second)
		require.NoError(t, s.at(leader).Store().Member().Do(t.Context(), func(m *consensus.Member) error { m.TransferLeadership(to); return nil }))
		s.await(other, "it leads", func(s *Status) bool { return s.find(s.Self).Leads })
		s.dirs[restored] = snapshot
		s.restart(restored, s.names...)
		s.await(other, "the old ID has left", func(s *Status) bool { return s.find(id) == nil })
	})
}

// The only voter moves while its learner is off. The voter reaches the learner again and needs
// nobody for a quorum, so only the learner's state shows that the learner does not know the new
// address.
func TestLearnerFindsMovedVoter(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		voter, learner := s.withRole(RoleLeader)[0], s.withRole(RoleLearner)[0]
		for i := range 4 {
			s.stop(learner)
			s.stop(voter)
			old := voter
			voter = s.addMachine()
			s.dirs[voter] = s.dirs[old]
			s.restart(voter, voter, learner)
			// Vary the moment of the learner's start within the interval of the voter's discovery.
			time.Sleep(5*time.Second + time.Duration(i)*discoveryInterval/4)
			s.restart(learner, old, learner)
			s.requireComplete(voter, learner)
		}
	})
}

func TestDamagedMembershipIsRepaired(t *testing.T) {
	longtest.Skip(t)
	for name, machines := range map[string]int{"from another member": 3, "without another member": 1} {
		t.Run(name, func(t *testing.T) {
			simulate(t, machines, func(t *testing.T, s *site) {
				s.form(s.names...)
				// Write enough other records to cause a checkpoint. Without a checkpoint, replaying
				// the log after the restart would rewrite the membership record and undo the
				// damage.
				for i := range 1100 {
					require.NoError(t, writeRecord(t.Context(), s.at(s.names[0]).Store(), i))
				}
				s.requireComplete(s.names...)
				s.stop(s.names[0])
				require.True(t, s.flip(s.names[0], `"formed":true`))
				s.restart(s.names[0], s.names...)
				s.requireComplete(s.names...)
				_, err := s.at(s.names[0]).Store().Metadata(t.Context(), membershipKey)
				require.NoError(t, err)
			})
		})
	}
}

// A member that replays its log stops at a damaged record. At that point in the log, its Raft
// configuration does not include the current members yet. The member must nevertheless fetch an
// intact copy of the record from those members, and it must do so before it serves its first
// request.
func TestRecordIsRepairedDuringReplay(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		s.write(s.names[0], 0)
		for _, name := range s.names {
			s.stop(name)
			require.True(t, s.flip(name, `"formed":true`))
			s.restart(name, s.names...)
			s.requireWritten(name, 1)
			s.requireComplete(s.names...)
		}
	})
}

// The only member of a cluster has no intact copy of the membership when it replays its log, so it
// rebuilds the record.
func TestOnlyMemberRebuildsMembershipDuringReplay(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *site) {
		name := s.names[0]
		s.form(name)
		s.write(name, 0)
		s.stop(name)
		require.True(t, s.flip(name, `"formed":true`))
		for range 2 {
			s.restart(name, name)
			s.requireComplete(name)
			s.requireWritten(name, 1)
			s.stop(name)
		}
	})
}

// A replacement machine was started with only its own name, and has formed a cluster of its own. It
// must not keep the majority from restarting. A member still refuses to start if the other cluster
// has taken the majority's place.
func TestMachineOfAnotherClusterDoesNotBlockTheStart(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		s.write(s.names[0], 0)
		replace := func(name string) {
			s.stop(name)
			s.dirs[name] = s.newDir()
			s.form(name)
		}
		replace(s.names[2])
		s.stop(s.names[0])
		s.stop(s.names[1])
		s.restart(s.names[0], s.names...)
		s.restart(s.names[1], s.names...)
		s.requireWritten(s.names[0], 1)

		s.stop(s.names[0])
		replace(s.names[1])
		require.ErrorContains(t, s.start(t.Context(), s.names[0], s.names...), "belongs to the cluster")
	})
}

// The cluster removes reg3. Then reg2 and reg3 are rolled back to a time before the removal, and
// continue as a majority. When reg1 returns, it has diverged, and its membership still says that
// reg3 was removed. The majority must ignore that removal.
func TestDivergedMembershipDoesNotSpread(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		diverged, restored := s.names[0], s.names[1:]
		snapshots := map[string]string{}
		for _, name := range restored {
			s.stop(name)
			snapshots[name] = s.copyDir(name)
			s.restart(name, s.names...)
			s.requireComplete(s.names...)
		}
		require.NoError(t, s.at(diverged).Remove(t.Context(), restored[1]))
		s.requireComplete(diverged, restored[0])
		for _, name := range s.names {
			s.stop(name)
		}
		for _, name := range restored {
			s.dirs[name] = snapshots[name]
			s.restart(name, s.names...)
		}
		s.write(restored[0], 0)
		s.restart(diverged, s.names...)
		time.Sleep(10 * time.Second)
		require.False(t, s.at(restored[1]).Status(t.Context()).Removed)
		s.stop(restored[0])
		s.restart(restored[0], restored...)
		time.Sleep(10 * time.Second)
		s.write(restored[1], 1)
		s.requireWritten(restored[0], 2)
	})
}

// A request to rejoin expires when the member takes part in its cluster again, because the export
// that was made for the rejoin is then out of date.
func TestRejoinRequestExpires(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		name := s.names[0]
		s.isolate(name)
		time.Sleep(10 * time.Second)
		require.NoError(t, Control{Dir: s.dirs[name]}.RequestRejoin())
		time.Sleep(10 * time.Second)
		require.True(t, IsRejoining(s.dirs[name]))
		s.net.heal()
		time.Sleep(time.Minute)
		require.False(t, IsRejoining(s.dirs[name]))
	})
}

// A rolled-back member has stopped, and is restarted before a quorum could confirm its history. It
// must not vote again, although the machine that knew of the rollback has restarted too.
func TestRollbackIsRememberedAcrossRestarts(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		witness, restored, behind := s.withRole(RoleLeader)[0], s.withRole(RoleVoter)[0], s.withRole(RoleVoter)[1]
		s.stop(restored)
		snapshot := s.copyDir(restored)
		s.restart(restored, s.names...)
		s.requireComplete(s.names...)
		s.stop(behind)
		s.write(witness, 0)
		time.Sleep(5 * time.Second)
		s.stop(restored)
		s.dirs[restored] = snapshot
		s.restart(restored, s.names...)
		s.await(restored, "it waits to rejoin", func(s *Status) bool { return s.find(s.Self).isLost() })
		s.stop(witness)
		s.stop(restored)
		s.restart(restored, s.names...)
		s.restart(behind, s.names...)
		time.Sleep(10 * time.Second)
		require.Error(t, writeRecord(t.Context(), s.at(behind).Store(), 1))
		s.restart(witness, s.names...)
		s.requireComplete(s.names...)
		s.requireWritten(restored, 1)
	})
}

// The store of a standalone registry is copied into a member's data directory. Its images are
// erased only at the operator's request.
func TestImagesWithoutALogAreKept(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		name := s.names[0]
		s.stop(name)
		s.wipeStore(name)
		s.standalone(name, func(store *local.KV) { require.NoError(t, writeRecord(t.Context(), store, 0)) })
		require.ErrorContains(t, s.start(t.Context(), name, s.names...), "cluster rejoin --export")
		require.NoError(t, Control{Dir: s.dirs[name]}.RequestRejoin())
		s.restart(name, s.names...)
		s.requireComplete(s.names...)
	})
}
