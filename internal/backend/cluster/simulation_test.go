package cluster

import (
	"context"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var simOnly = flag.String("sim.incident", "", "limit TestSimulation to the incident with this name")

// TestSimulation runs real members, with their TLS connections and storage engines, while clients
// push and an operator adds, removes, moves, and restores machines. After each incident, a script
// that only follows the status's next step must restore a healthy cluster. The test checks five
// properties:
//
//  1. The members of a healthy cluster agree, and each of them has every chunk on its own disk.
//  2. An acknowledged push is served. After a rollback, it is served or exported as long as one
//     member has it.
//  3. The status is true: if it says that N failures are tolerated, the cluster works with N voters
//     killed.
//  4. The advice works, and never destroys the last copy of a push.
//  5. A pending membership change causes no outage, and does not lower the fault tolerance.
//
// The seed determines the incidents. It does not determine the scheduling of goroutines.
func TestSimulation(t *testing.T) {
	incidents := slices.DeleteFunc(slices.Clone(incidents), func(i incident) bool { return *simOnly != "" && i.name != *simOnly })
	require.NotEmpty(t, incidents, "no incident is named %q", *simOnly)
	require.Positive(t, seedtest.First(1), "-seed")
	seeds := longtest.Seeds(6)
	if testing.Short() {
		seeds = min(seeds, 2)
	}
	// Implement -failfast here, because the flag alone would not stop seeds that run in parallel.
	failFast, hasFailed := flag.Lookup("test.failfast").Value.String() == "true", t.Failed
	t.Parallel()
	seedtest.Run(t, "seed", 1, seeds, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 0))
		simulate(t, []int{2, 3, 3, 3, 3, 4, 5}[rng.IntN(7)], func(t *testing.T, s *site) {
			if failFast && hasFailed() {
				t.Skip("another seed has failed")
			}
			w := newWorld(s, rng)
			defer w.end()
			if seed%4 == 0 {
				w.growFromStandalone()
			} else {
				w.form(w.inventory...)
			}
			w.startClients()
			for _, incident := range deal(incidents, int(seed)) {
				t.Logf("=== %s: %s", time.Now().Format(time.TimeOnly), incident.name)
				incident.happen(w)
				w.followAdvice()
				w.checkData()
			}
		})
	})
}

const incidentsPerSeed = 3

// deal returns the incidents of a seed, which must be positive. Consecutive seeds draw from one
// shuffled deck until it is empty, so that a short run covers all incidents, and a long run covers
// many orders.
func deal(incidents []incident, seed int) (hand []incident) {
	for card := (seed - 1) * incidentsPerSeed; len(hand) < incidentsPerSeed; card++ {
		deck := rand.New(rand.NewPCG(uint64(card/len(incidents)), 1)).Perm(len(incidents))
		hand = append(hand, incidents[deck[card%len(incidents)]])
	}
	return hand
}

// world is a simulated set of machines (a site), together with clients that push images and an
// operator.
type world struct {
	*site
	rng *rand.Rand
	// inventory names the machines that the operator wants to be running.
	inventory []string
	// starting has a cancel function for each machine whose start is still waiting for other
	// machines.
	starting    map[string]func()
	stopClients func()

	pushes sync.Mutex
	next   int
	paused int // number of calls of withoutClients in progress; the calls can nest
	// promised is true for each image whose push was acknowledged, and which must therefore stay
	// readable. It is false for a push that is in progress or has failed. An image is deleted from
	// the map when a rollback has destroyed it on all machines, or when the operator has exported
	// it.
	promised map[int]bool
	writing  int // number of clients that are waiting for the result of a record write
}

func newWorld(s *site, rng *rand.Rand) *world {
	return &world{site: s, rng: rng, inventory: slices.Clone(s.names), starting: map[string]func(){}, stopClients: func() {}, promised: map[int]bool{}}
}

func (w *world) startClients() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var clients sync.WaitGroup
	for _, uploadTime := range []time.Duration{0, 20 * time.Second} {
		rng := rand.New(rand.NewPCG(w.rng.Uint64(), 0))
		clients.Go(func() { w.runClient(ctx, rng, uploadTime) })
	}
	w.stopClients = func() { cancel(); clients.Wait() }
}

func (w *world) end() {
	w.stopClients()
	for name := range w.starting {
		w.halt(name)
	}
}

// runClient pushes images through random machines. A slow client writes the record long after the
// chunk.
func (w *world) runClient(ctx context.Context, rng *rand.Rand, uploadTime time.Duration) {
	anyStore := func() kv.Store {
		names := slices.DeleteFunc(w.running(), func(name string) bool { return strings.HasPrefix(name, clonePrefix) })
		if len(names) > 0 {
			if c := w.at(names[rng.IntN(len(names))]); c != nil {
				return c.Store()
			}
		}
		return nil
	}
	for ; ctx.Err() == nil; time.Sleep(time.Duration(rng.Int64N(int64(time.Second)))) {
		i := w.beginPush()
		if store := anyStore(); store == nil || withTimeout(ctx, func(ctx context.Context) error { return writeChunk(ctx, store, i) }) != nil {
			continue
		}
		time.Sleep(time.Duration(rng.Int64N(int64(uploadTime) + 1)))
		if store := anyStore(); store != nil {
			w.finishPush(i, func() error {
				return withTimeout(ctx, func(ctx context.Context) error { return writeRecord(ctx, store, i) })
			})
		}
	}
}

func withTimeout(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return f(ctx)
}

func (w *world) beginPush() int {
	w.pushes.Lock()
	defer w.pushes.Unlock()
	w.next++
	w.promised[w.next] = false
	return w.next
}

// finishPush writes the record of an image, unless the push was aborted. If the write succeeds, it
// marks the image as acknowledged in w.promised.
func (w *world) finishPush(i int, write func() error) {
	w.pushes.Lock()
	_, alive := w.promised[i]
	if alive = alive && w.paused == 0; alive {
		w.writing++
	}
	w.pushes.Unlock()
	if !alive {
		return
	}
	err := write()
	w.pushes.Lock()
	defer w.pushes.Unlock()
	w.writing--
	w.promised[i] = err == nil
}

// push writes a new image to a store, and returns an error unless the push is acknowledged.
func (w *world) push(store kv.Store) error {
	_, err := w.pushOld(store, 0)
	return err
}

// pushOld is like push, but backdates the chunk, and returns the number of the image.
func (w *world) pushOld(store kv.Store, age time.Duration) (int, error) {
	i := w.beginPush()
	err := writeOldChunk(w.t.Context(), store, i, age)
	if err == nil {
		err = writeRecord(w.t.Context(), store, i)
	}
	w.pushes.Lock()
	defer w.pushes.Unlock()
	w.promised[i] = err == nil
	return i, err
}

// withoutClients aborts the pushes in progress, and calls f. No push is acknowledged while f runs.
// This is needed because there is no guarantee for a chunk that a rollback destroys in the middle
// of an upload.
func (w *world) withoutClients(f func()) {
	w.pushes.Lock()
	w.paused++
	for w.writing > 0 {
		w.pushes.Unlock()
		time.Sleep(10 * time.Millisecond)
		w.pushes.Lock()
	}
	w.pushes.Unlock()
	f()
	w.pushes.Lock()
	defer w.pushes.Unlock()
	maps.DeleteFunc(w.promised, func(_ int, acknowledged bool) bool { return !acknowledged })
	w.paused--
}

// acknowledged returns the images whose pushes were acknowledged and that must stay readable; see
// w.promised.
func (w *world) acknowledged() (images []int) {
	w.pushes.Lock()
	defer w.pushes.Unlock()
	for i, promised := range w.promised {
		if promised {
			images = append(images, i)
		}
	}
	slices.Sort(images)
	return images
}

// release removes from w.promised the images for which match returns true. These images no longer
// have to be readable.
func (w *world) release(match func(i int) bool) {
	images := slices.DeleteFunc(w.acknowledged(), func(i int) bool { return !match(i) })
	w.pushes.Lock()
	defer w.pushes.Unlock()
	for _, i := range images {
		delete(w.promised, i)
	}
}

// holds reports whether a running machine has both the chunk and the record of an image on its own
// disk.
func (w *world) holds(name string, i int) bool {
	return readImage(w.t.Context(), w.disk(name), i) == nil
}

// launch starts a machine unless it is running. It returns once the machine is running, has failed
// to start, or is waiting for other machines.
func (w *world) launch(name string) {
	if w.at(name) != nil {
		return
	}
	select {
	case <-w.beginStart(name):
	case <-time.After(10 * time.Second):
	}
}

// beginStart starts a machine in the background. The channel is closed once the start has succeeded
// or failed.
func (w *world) beginStart(name string) <-chan struct{} {
	w.halt(name)
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{})
	dir, seeds := w.dirs[name], append(without(w.inventory, name), name)
	go func() {
		defer close(done)
		if err := w.startOn(ctx, dir, name, seeds); err != nil && ctx.Err() == nil {
			w.t.Logf("%s does not start: %v", name, err)
		}
	}()
	w.starting[name] = func() { cancel(); <-done }
	return done
}

// halt kills a machine, even if it is still starting.
func (w *world) halt(name string) {
	if cancel := w.starting[name]; cancel != nil {
		cancel()
		delete(w.starting, name)
	}
	w.kill(name)
}

func (w *world) sleep(longest time.Duration) { time.Sleep(time.Duration(w.rng.Int64N(int64(longest)))) }

// pick returns n of the names, at random.
func (w *world) pick(n int, names []string) []string {
	names = slices.Clone(names)
	w.rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:min(n, len(names))]
}

func (w *world) anyMachine() string { return w.pick(1, w.inventory)[0] }

// followAdvice simulates an operator. It repeatedly asks a random machine for the status, and does
// what Status.Next advises, until all machines agree that nothing is left to do.
func (w *world) followAdvice() {
	w.net.heal()
	var last Status
	healthy := map[string]bool{}
	for deadline := time.Now().Add(15 * time.Minute); len(without(w.inventory, slices.Collect(maps.Keys(healthy))...)) > 0; w.sleep(2 * time.Second) {
		require.True(w.t, time.Now().Before(deadline), "the advice does not lead to a healthy cluster: %s", describe(&last))
		asked := w.anyMachine()
		if w.at(asked) == nil { // the machine is not running, so it cannot report a status
			clear(healthy)
			w.launch(asked)
			continue
		}
		last = w.at(asked).Status(w.t.Context())
		if healthy[asked] = true; last.Next.Action != ActionNone || len(last.Machines) != len(w.inventory) {
			clear(healthy)
			w.take(last.Next, &last)
		}
	}
}

// take does what one Step of the status advises the operator to do.
func (w *world) take(step Step, status *Status) {
	name := step.Machine + ":" + DefaultPort
	if step.Action != ActionWait && step.Action != ActionNone && step.Action != ActionCheckNetwork {
		w.t.Logf("%s: the operator takes the step %s on %s: %s", time.Now().Format(time.TimeOnly), step.Action, step.Machine, describe(status))
	}
	switch step.Action {
	case ActionNone, ActionWait, ActionCheckNetwork:
		// Nothing needs to be done. The network has already been healed.
	case ActionStart:
		if slices.Contains(w.inventory, name) {
			w.launch(name)
		}
	case ActionRepairDisk:
		// The simulation only flips bytes, and the member repairs them from the other members by
		// itself.
		time.Sleep(10 * time.Second)
	case ActionSwitchOff:
		w.halt(name)
		w.inventory = without(w.inventory, name)
	case ActionRejoin:
		w.withoutClients(func() {
			w.export(name)
			w.halt(name)
			require.NoError(w.t, Control{Dir: w.dirs[name]}.RequestRejoin())
			w.launch(name)
		})
	case ActionRecover:
		w.withoutClients(func() {
			for _, other := range without(w.inventory, name) {
				w.export(other)
			}
			for _, other := range w.inventory {
				w.halt(other)
			}
			require.NoError(w.t, w.recover(name))
			w.launch(name)
			for _, other := range without(w.inventory, name) {
				// If the machine fails to start, its error advises the command "cluster rejoin".
				if w.launch(other); w.at(other) == nil && Belongs(w.dirs[other]) {
					require.NoError(w.t, Control{Dir: w.dirs[other]}.RequestRejoin())
				}
			}
		})
	default:
		require.Failf(w.t, "unexpected advice", "%s", describe(status))
	}
}

// export simulates the command "cluster rejoin --export". If this machine has an image that some
// other running machine lacks, the image counts as saved by the export, and no longer has to be
// readable.
func (w *world) export(name string) {
	if w.at(name) == nil {
		return
	}
	others := without(w.running(), name)
	w.release(func(i int) bool {
		return w.holds(name, i) && slices.ContainsFunc(others, func(other string) bool { return !w.holds(other, i) })
	})
}

// checkData verifies properties 1 and 2 of TestSimulation in a healthy cluster: the members agree,
// and acknowledged pushes are served.
func (w *world) checkData() {
	ctx := w.t.Context()
	images := w.acknowledged()
	w.pushes.Lock()
	attempted := w.next
	w.pushes.Unlock()
	for _, name := range w.inventory {
		w.await(name, "it is in sync", func(s *Status) bool { return s.find(s.Self).Complete })
		for _, i := range images {
			require.NoError(w.t, readImage(ctx, w.disk(name), i), "%s is in sync, but lacks an acknowledged image", name)
		}
	}
	w.withoutClients(func() {
		// Wait, because a write that has timed out can still be committed.
		time.Sleep(5 * time.Second)
		var first []bool
		for _, name := range w.inventory {
			require.NoError(w.t, w.at(name).Store().Member().ReadBarrier(ctx))
			var has []bool
			for i := range attempted {
				v, err := w.disk(name).Read(ctx, 1, recordKey(i), 0, 0)
				has = append(has, err == nil)
				v.Release()
			}
			if first == nil {
				first = has
			}
			require.Equal(w.t, first, has, "%s and %s have different records", w.inventory[0], name)
		}
	})
}

// checkStatus verifies property 3 of TestSimulation: the cluster really tolerates as many failures
// as its status says. Any current faults stay active during the check.
func (w *world) checkStatus() {
	running := w.running()
	if len(running) == 0 {
		return
	}
	status := w.at(w.pick(1, running)[0]).Status(w.t.Context())
	if status.MayFail < 1 {
		return
	}
	var voters []string
	for _, name := range status.names(func(m *State) bool { return m.Votes && m.participates() }) {
		voters = append(voters, name+":"+DefaultPort)
	}
	victims := w.pick(status.MayFail, voters)
	w.t.Logf("killing %v, which the status allows: %s", victims, describe(&status))
	for _, name := range victims {
		w.halt(name)
	}
	images, i := w.acknowledged(), w.beginPush()
	works := func(store kv.Store) error {
		return withTimeout(w.t.Context(), func(ctx context.Context) error {
			err := writeChunk(ctx, store, i)
			for j := 0; err == nil && j < len(images); j++ {
				err = readImage(ctx, store, images[j])
			}
			return err
		})
	}
	var err error
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Second) {
		if c := w.at(w.pick(1, without(voters, victims...))[0]); c != nil {
			if err = works(c.Store()); err == nil {
				return
			}
		}
	}
	require.Failf(w.t, "the status was wrong", "without %v: %v; the status was: %s", victims, err, describe(&status))
}
