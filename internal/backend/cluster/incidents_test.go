package cluster

import (
	"crypto/sha512"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// incident is something that happens to the cluster of TestSimulation. The cluster is healthy when
// an incident begins.
type incident struct {
	name   string
	happen func(*world)
}

var incidents = []incident{
	{"machines crash", (*world).crash},
	{"links fail", (*world).cutLinks},
	{"a writer is lost, and the cluster shrinks", (*world).loseWriterAndShrink},
	{"machines are restored from snapshots", (*world).restoreSnapshots},
	{"machines are added and removed", (*world).changeMembers},
	{"disks are replaced", (*world).replaceDisks},
	{"a stale majority is restored", (*world).restoreStaleMajority},
	{"a restored majority gets the records, but not the chunks", (*world).restoreMajorityWithoutChunks},
	{"an original disk returns after a restore", (*world).returnOriginalDisk},
	{"machines move", (*world).move},
	{"a machine is cloned", (*world).clone},
	{"a machine is recovered beside the majority", (*world).recoverBesideMajority},
	{"the cluster migrates", (*world).migrate},
	{"bytes flip", (*world).flipBytes},
	{"a member stops at a damaged record", (*world).stopAtDamagedRecord},
	{"the log of the only machine is damaged", (*world).damageOnlyLog},
	{"a third machine fails while it joins", (*world).failThirdMachine},
	{"the leader is far away", (*world).delayLeader},
}

// growFromStandalone forms the cluster from a standalone registry with images. One new machine is
// cut off as soon as it has joined, so it cannot catch up. The registry must accept pushes
// nevertheless.
func (w *world) growFromStandalone() {
	pair := w.pick(2, w.inventory)
	first, slow := pair[0], pair[1]
	w.standalone(first, func(store *local.KV) {
		for range 5 {
			require.NoError(w.t, w.push(store))
		}
	})
	for _, name := range w.inventory {
		w.beginStart(name)
	}
	require.Eventually(w.t, func() bool { return Belongs(w.dirs[slow]) }, time.Minute, minDelay, "%s does not join", slow)
	w.isolate(slow)
	require.Eventually(w.t, func() bool { return w.at(first) != nil }, time.Minute, 100*time.Millisecond, "the registry waits for the backfill")
	require.NoError(w.t, w.push(w.at(first).Store()))
	w.followAdvice()
}

func (w *world) crash() {
	for _, name := range w.pick(1+w.rng.IntN(len(w.inventory)), w.inventory) {
		w.halt(name)
		w.sleep(5 * time.Second)
		if w.rng.IntN(2) == 0 {
			w.launch(name)
		}
		w.checkStatus()
	}
}

// cutLinks blocks the connections from some machines to others, usually in one direction only.
func (w *world) cutLinks() {
	if w.rng.IntN(2) == 0 { // a firewall blocks all outgoing connections of one machine
		mute := w.anyMachine()
		w.net.change(func() {
			for _, to := range hosts(without(w.inventory, mute)) {
				w.net.cut[link{displayName(mute), to}] = true
			}
		})
	}
	for range w.rng.IntN(3) {
		pair := hosts(w.pick(2, w.inventory))
		w.net.change(func() { w.net.cut[link{pair[0], pair[len(pair)-1]}] = len(pair) == 2 })
	}
	time.Sleep(linkFailureDetection)
	w.sleep(20 * time.Second)
	w.checkStatus()
}

// linkFailureDetection is how long a member may take to notice that its messages no longer reach
// another member.
const linkFailureDetection = 6 * time.Second

// growTo adds machines until w.inventory has n machines.
func (w *world) growTo(n int) {
	for len(w.inventory) < n {
		name := w.addMachine()
		w.inventory = append(w.inventory, name)
		w.launch(name)
	}
}

func (w *world) atLeast(n int) {
	if len(w.inventory) < n {
		w.growTo(n)
		w.followAdvice()
	}
}

// resize adds or removes machines until the cluster has n, and waits until it is healthy.
func (w *world) resize(n int) {
	w.growTo(n)
	for _, name := range w.pick(len(w.inventory)-n, w.inventory) {
		w.remove(name)
	}
	w.followAdvice()
}

// remove requests the removal of a machine, and repeats the request until a quorum accepts it.
func (w *world) remove(name string) {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		err := w.at(w.pick(1, w.running())[0]).Remove(w.t.Context(), name)
		if err == nil {
			return
		}
		require.True(w.t, time.Now().Before(deadline), "%s cannot be removed: %v", name, err)
	}
}

// destroy simulates the permanent loss of a machine's data. Sometimes the machine keeps its
// identity file.
func (w *world) destroy(name string) {
	w.halt(name)
	if w.rng.IntN(3) == 0 {
		w.wipeStore(name)
	} else {
		w.dirs[name] = w.newDir()
	}
}

// loseWriterAndShrink cuts the link between two machines, so that the second machine misses the
// chunks that the first machine writes. It then destroys the first machine, and removes every
// machine except the second from the cluster.
func (w *world) loseWriterAndShrink() {
	w.atLeast(3)
	pair := w.pick(2, w.inventory)
	writer, last := pair[0], pair[1]
	w.net.partition(hosts(pair[:1]), hosts(pair[1:]))
	time.Sleep(10 * time.Second)
	w.destroy(writer)
	w.inventory = without(w.inventory, writer)
	w.remove(writer)
	for _, name := range without(w.inventory, last) {
		w.remove(name)
	}
}

func (w *world) changeMembers() {
	w.growTo(min(5, len(w.inventory)+w.rng.IntN(3)))
	removed := w.pick(w.rng.IntN(len(w.inventory)), w.inventory)
	for _, name := range removed {
		w.remove(name)
		w.sleep(10 * time.Second)
		if w.rng.IntN(3) == 0 {
			w.t.Logf("cancelling the removal of %s: %v", name, w.at(w.pick(1, w.running())[0]).CancelRemoval(w.t.Context(), name))
		}
	}
	// A machine that is removed while it is down cannot start again, and so cannot give advice.
	if victim := w.anyMachine(); w.rng.IntN(2) == 0 && !slices.Contains(removed, victim) {
		w.halt(victim)
	}
}

func (w *world) migrate() {
	old := w.pick(len(w.inventory), w.inventory)
	w.growTo(len(old) + []int{1, 3}[w.rng.IntN(2)])
	for _, name := range old {
		w.remove(name)
	}
}

// replaceDisks empties the disks of some machines. Usually it picks no more machines than a
// minority of the voters. Otherwise it empties every disk but one, and the images that the
// surviving machine lacks are allowed to be lost.
func (w *world) replaceDisks() {
	w.atLeast(3)
	if w.rng.IntN(3) > 0 {
		for _, name := range w.pick((voterCount(len(w.inventory))-1)/2, w.inventory) {
			w.destroy(name)
			w.sleep(10 * time.Second)
			w.launch(name)
		}
		return
	}
	w.withoutClients(func() {
		survivor := w.anyMachine()
		w.release(func(i int) bool { return !w.holds(survivor, i) })
		for _, name := range without(w.inventory, survivor) {
			w.destroy(name)
		}
	})
}

// snapshot returns a copy of a machine's data directory. It stops the machine for the copy, and
// then restarts it.
func (w *world) snapshot(name string) string {
	w.halt(name)
	defer w.launch(name)
	return w.copyDir(name)
}

// restore stops the machines that have an entry in snapshots, and replaces their data directories
// with those snapshots. It also stops the machines that the last argument lists. Images that exist
// only on the restored machines are lost.
func (w *world) restore(snapshots map[string]string, stopped []string) {
	w.withoutClients(func() {
		intact := slices.DeleteFunc(w.running(), func(name string) bool { return snapshots[name] != "" })
		w.release(func(i int) bool {
			return !slices.ContainsFunc(intact, func(name string) bool { return w.holds(name, i) })
		})
		for name, dir := range snapshots {
			w.halt(name)
			w.dirs[name] = dir
		}
		for _, name := range stopped {
			w.halt(name)
		}
	})
}

// restoreSnapshots rolls back a random set of machines, each to a different time. Some of the other
// machines may be switched off meanwhile.
func (w *world) restoreSnapshots() {
	snapshots := map[string]string{}
	for _, name := range w.pick(1+w.rng.IntN(len(w.inventory)), w.inventory) {
		snapshots[name] = w.snapshot(name)
		w.sleep(10 * time.Second)
	}
	w.sleep(10 * time.Second)
	w.restore(snapshots, w.pick(w.rng.IntN(len(w.inventory)+1), w.inventory))
	for _, name := range w.pick(len(w.inventory), w.inventory) {
		w.launch(name)
		w.sleep(5 * time.Second)
	}
}

// restoreStaleMajority rolls back all machines but one, and lets them continue without it. That
// machine then returns, and still has the pushes that the others have lost.
func (w *world) restoreStaleMajority() {
	w.atLeast(3)
	witness := w.pick(1, slices.Concat(w.withRole(RoleLeader), w.withRole(RoleVoter)))[0]
	snapshots := map[string]string{}
	for _, name := range without(w.inventory, witness) {
		snapshots[name] = w.snapshot(name)
	}
	time.Sleep(10 * time.Second)
	w.restore(snapshots, []string{witness})
	for _, name := range without(w.inventory, witness) {
		w.launch(name)
	}
	w.sleep(30 * time.Second)
}

// restoreMajorityWithoutChunks rolls back two of three machines by a month. The intact machine has
// restarted, so it does not notice the rollback. It passes on its records, and fails before its
// chunks have been fetched. When it returns, a majority that is in sync lacks these chunks.
func (w *world) restoreMajorityWithoutChunks() {
	w.resize(3)
	names := w.pick(3, w.inventory)
	intact, first, second := names[0], names[1], names[2]
	w.withoutClients(func() {
		snapshots := map[string]string{first: w.snapshot(first), second: w.snapshot(second)}
		w.followAdvice()
		image, err := w.pushOld(w.at(intact).Store(), 30*24*time.Hour)
		require.NoError(w.t, err)
		w.checkData()
		w.restore(snapshots, []string{intact})

		// The delay separates the arrival of the record from the arrival of the chunk.
		w.net.change(func() { w.net.delay[link{displayName(first), displayName(intact)}] = 50 * time.Millisecond })
		defer w.net.change(func() { clear(w.net.delay) })
		w.launch(intact)
		w.launch(first)
		require.Eventually(w.t, func() bool {
			v, err := w.disk(first).Read(w.t.Context(), 1, recordKey(image), 0, 0)
			v.Release()
			return err == nil
		}, time.Minute, 10*minDelay, "the record does not arrive")
		w.halt(intact)
		w.launch(second)
		w.await(second, "the restored machines are in sync", func(s *Status) bool {
			return len(s.names(func(m *State) bool { return m.Complete })) == 2
		})
		err = readImage(w.t.Context(), w.at(second).Store(), image)
		require.Error(w.t, err, "the incident has not happened")
		require.False(w.t, kv.IsLost(err), "a chunk that the unreachable machine has is reported as lost: %v", err)
	})
}

// returnOriginalDisk rolls back all machines, and lets the cluster's new history grow longer than
// the lost one. The operator then puts one original disk back, to save the lost pushes.
func (w *world) returnOriginalDisk() {
	w.atLeast(3)
	name := w.anyMachine()
	w.withoutClients(func() {
		snapshots := map[string]string{}
		for _, name := range w.inventory {
			snapshots[name] = w.snapshot(name)
		}
		w.followAdvice()
		image, err := w.pushOld(w.at(name).Store(), 0)
		require.NoError(w.t, err)
		w.checkData()
		original, length := w.dirs[name], w.at(name).Self().Applied
		w.restore(snapshots, nil)
		w.followAdvice()
		for w.at(name).Self().Applied < length+10 {
			require.NoError(w.t, w.push(w.at(name).Store()))
		}
		w.checkData()

		w.halt(name)
		w.dirs[name] = original
		w.launch(name)
		time.Sleep(30 * time.Second)
		const erased = "the only copy of a push was erased without an export"
		if w.at(name) != nil {
			require.True(w.t, w.holds(name, image), erased)
			return
		}
		// The machine had to rejoin after the restore, so the cluster refuses its former identity.
		w.halt(name)
		n, err := w.openNode(original)
		require.NoError(w.t, err)
		defer func() { require.NoError(w.t, n.Close()) }()
		require.NoError(w.t, readImage(w.t.Context(), local.New(n, 1, local.Options{Namespace: "TEST"}), image), erased)
		w.dirs[name] = w.newDir()
	})
}

// move copies the directories of some machines to machines with new names.
func (w *world) move() {
	for _, old := range w.pick(1+w.rng.IntN(len(w.inventory)), w.inventory) {
		w.halt(old)
		name := w.addMachine()
		w.dirs[name] = w.copyDir(old)
		w.inventory = append(without(w.inventory, old), name)
	}
}

// clonePrefix is the prefix of the names of cloned machines. Clients do not use these machines,
// because an isolated clone of a sole voter cannot know that it is a clone.
const clonePrefix = "clone"

// clone starts a copy of a running member under another name, at first possibly in isolation.
func (w *world) clone() {
	w.atLeast(2)
	original, clone := w.anyMachine(), w.add(fmt.Sprintf("%s%d:%s", clonePrefix, len(w.names), DefaultPort))
	w.dirs[clone] = w.snapshot(original)
	id := w.at(original).Self().ID
	if w.rng.IntN(2) == 0 {
		w.isolate(clone)
	}
	w.launch(clone)
	w.net.heal()
	w.sleep(30 * time.Second)
	w.await(original, "the original takes part beside its clone", func(s *Status) bool { return s.Self == id && s.find(id).Complete })
	if w.at(clone) != nil {
		w.await(clone, "the clone is refused", func(s *Status) bool { return s.Clone })
	}
	w.halt(clone)
}

// recoverBesideMajority runs Recover on a machine although the other machines are still running and
// were only unreachable. The old cluster and the recovered cluster then both accept pushes.
func (w *world) recoverBesideMajority() {
	w.atLeast(3)
	name := w.anyMachine()
	w.withoutClients(func() {
		w.isolate(name)
		w.halt(name)
		require.NoError(w.t, w.recover(name))
		w.launch(name)
		w.net.heal()
		w.await(name, "the split is reported", (*Status).IsSplit)
		// Send each push entirely to one of the two clusters. There are no guarantees for a push
		// whose chunk and record go to different clusters.
		for _, side := range w.pick(2, w.inventory) {
			_ = w.push(w.at(side).Store()) // A refused push promises nothing.
		}
		time.Sleep(5 * time.Second)
		w.followAdvice()
	})
}

// flipBytes damages a chunk and the membership record on one machine. The machine repairs both when
// it reads them.
func (w *world) flipBytes() {
	w.atLeast(3)
	time.Sleep(5 * time.Second)
	w.followAdvice()
	name, images := w.anyMachine(), w.acknowledged()
	w.halt(name)
	w.flip(name, `"formed":true`)
	if len(images) > 0 {
		w.flip(name, chunkData(images[w.rng.IntN(len(images))]))
	}
	w.followAdvice()
	for _, i := range images {
		require.NoError(w.t, readImage(w.t.Context(), w.at(name).Store(), i))
	}
}

// writeMarker writes a record that belongs to no image, and waits until the machine has applied it.
// It returns the record's key, which is also its content. The content occurs twice on the disk: in
// the log, and then in the record.
func (w *world) writeMarker(name string) (key string) {
	key = fmt.Sprintf("<marker %d>", w.rng.Uint64())
	require.NoError(w.t, w.at(name).Store().Write(w.t.Context(), 1, key, kv.Write{Data: [][]byte{[]byte(key)}, Flags: format.FlagsFile, Timestamp: timestamp()}))
	return key
}

// stopAtDamagedRecord damages a record on one machine, and sends a conditional write of that
// record. The member cannot evaluate the condition, so it stops until it has repaired the record.
// Pulls through that member may fail meanwhile, but must not report an image as lost.
func (w *world) stopAtDamagedRecord() {
	w.atLeast(3)
	pair := w.pick(2, w.inventory)
	writer, damaged := w.at(pair[0]).Store(), w.at(pair[1]).Store()
	require.NoError(w.t, w.push(damaged))
	image := w.acknowledged()[0]
	marker := w.writeMarker(pair[1])
	require.True(w.t, w.flip(pair[1], marker))
	member, written := damaged.Member(), make(chan error, 1)
	go func() {
		written <- writer.Write(w.t.Context(), 1, marker, kv.Write{Data: [][]byte{{1}}, Flags: format.FlagsFile, Timestamp: timestamp(), IfSum: new(sha512.Sum512([]byte(marker)))})
	}()
	for deadline := time.Now().Add(time.Minute); damaged.Member() == member; time.Sleep(minDelay) {
		require.True(w.t, time.Now().Before(deadline), "the member does not restart")
		err := readImage(w.t.Context(), damaged, image)
		require.False(w.t, kv.IsLost(err), "an intact image is reported as lost: %v", err)
	}
	w.t.Logf("the conditional write returns: %v", <-written)
}

// damageOnlyLog shrinks the cluster to one machine, and damages a record and its log entry there.
// No image may be lost, and the cluster must be able to grow again.
func (w *world) damageOnlyLog() {
	w.resize(1)
	name := w.inventory[0]
	marker := w.writeMarker(name)
	w.sleep(10 * time.Second)
	w.halt(name)
	require.True(w.t, w.flip(name, marker), "the record")
	require.True(w.t, w.flip(name, marker), "the log entry")
	w.followAdvice()
	w.growTo(1 + w.rng.IntN(3))
}

// failThirdMachine adds a third machine to a pair, and kills it before it has caught up. A pair
// tolerates the loss of its learner, and must still do so.
func (w *world) failThirdMachine() {
	w.resize(2)
	voter, learner := w.withRole(RoleLeader)[0], w.withRole(RoleLearner)[0]
	w.growTo(3)
	w.halt(w.inventory[2])
	w.sleep(time.Minute)
	w.halt(learner)
	require.NoError(w.t, w.push(w.at(voter).Store()))
}

// delayLeader adds a round trip of 100 ms to the links of the leader. A nearer machine must take
// over, and must keep the leadership.
func (w *world) delayLeader() {
	w.atLeast(3)
	far := w.withRole(RoleLeader)[0]
	w.net.change(func() {
		for _, near := range hosts(without(w.inventory, far)) {
			w.net.delay[link{displayName(far), near}], w.net.delay[link{near, displayName(far)}] = 50*time.Millisecond, 50*time.Millisecond
		}
	})
	defer w.net.change(func() { clear(w.net.delay) })
	w.await(far, "a near machine leads", func(s *Status) bool {
		return slices.ContainsFunc(s.Machines, func(m State) bool { return m.Leads && m.ID != s.Self })
	})
	time.Sleep(time.Second) // The distant machine learns of the new term with a delay.
	term := w.at(far).Self().Term
	time.Sleep(3 * transferInterval)
	require.Equal(w.t, term, w.at(far).Self().Term, "the leadership has moved again")
}
