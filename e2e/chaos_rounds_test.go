//go:build e2e

package e2e

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var testbedTime = flag.Duration("for", 0, "how long TestChaosGroups and TestChaosCluster inject faults")

const (
	// roundTime is how long the clients work in one round. After each round, everything is verified
	// and a simulated day passes.
	roundTime       = 40 * time.Second
	testbedRacers   = 6
	testbedBuilders = 3
	// testbedRate is the push rate, in bytes per second, of the clients that push their own layers.
	// testbedBytes limits the total number of bytes that they push, because everything is pulled
	// after each round.
	testbedRate  = 1 << 20
	testbedBytes = 256 << 20
)

// TestChaosGroups runs three nodes and three registries with slow and broken links, killed and
// frozen processes, replaced disks, and wrong clocks, while clients perform every kind of
// operation. See docs/testing.md. Incidents that need a special deployment run on testbeds of their
// own.
func TestChaosGroups(t *testing.T) {
	t.Parallel()
	seed := chaosSeed(t)
	t.Run("random faults", func(t *testing.T) {
		t.Parallel()
		testChaosRounds(t, startTestbed(t, clocked, seed), *testbedTime)
	})
	t.Run("incidents", func(t *testing.T) {
		t.Parallel()
		t.Run("new disk in a group of two nodes", func(t *testing.T) { testNewDiskInGroupOfTwo(t, seed) })
		t.Run("wipe before the last group joins", func(t *testing.T) { testWipeBeforeLastGroupJoins(t, seed) })
		t.Run("full disk and replaced node", func(t *testing.T) {
			testEachFault(t, startWithExtraNode(t, seed), "a disk is full", "a node leaves and an empty one joins", "a node and a registry are killed")
		})
		t.Run("one-sided faults in a single group", func(t *testing.T) {
			testEachFault(t, startSingleGroup(t, seed), "one link is cut", "one link is silent", "a node and a registry are killed")
		})
	})
}

// TestChaosCluster is like TestChaosGroups, but on a Raft cluster, whose machines also leave,
// return, and lose their leader.
func TestChaosCluster(t *testing.T) {
	t.Parallel()
	testChaosRounds(t, startFormed(t, clocked, chaosSeed(t)), *testbedTime)
}

// chaosSeed returns the seed of the run. It skips the test unless the run has a duration.
func chaosSeed(t *testing.T) uint64 {
	t.Helper()
	if *testbedTime == 0 {
		t.Skip("it takes minutes: -for 5m")
	}
	seed := seedtest.First(0)
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("to repeat this plan: -seed %d -for %v", seed, *testbedTime)
	return seed
}

// testEachFault injects each of the faults at least once, and repeats them in a long run.
func testEachFault(t *testing.T, w *testbed, faults ...string) {
	w.oneZone = true // Over slow links, "merge" would take most of the run.
	w.deck = faults
	w.minFaults = len(faults)
	testChaosRounds(t, w, *testbedTime/4)
}

func testChaosRounds(t *testing.T, w *testbed, duration time.Duration) {
	t.Helper()
	seed := w.seed
	if !w.clocks {
		t.Log("the program has only the machine's clock, so clocks do not differ and no day passes: see tools/clock")
	}
	owners := w.owners()
	var arenas []*arena
	var seen []string
	for end, n := time.Now().Add(duration), 1; time.Now().Before(end) && len(seen) == 0; n++ {
		a := newArena(w.addresses(), w.tool, fmt.Sprintf("whole/round%d", n), seed+uint64(n))
		arenas = append(arenas, a)
		seen = w.round(a, owners, func() {
			w.breakFor(min(roundTime, time.Until(end)))
			if n == 1 && duration >= roundTime {
				awaitEachOperation(a)
			}
		})
		if len(seen) == 0 && w.clocks {
			w.passDay()
			seen = w.verify(owners, arenas[max(0, n-3):]...)
		}
	}
	w.summarize(owners)
	w.checkCoverage(arenas, duration)
	for i, s := range seen {
		if i == 10 {
			t.Errorf("and %d more", len(seen)-i)
			break
		}
		t.Error(s)
	}
	require.False(t, t.Failed(), "to repeat this plan: -seed %d -for %v", seed, *testbedTime)
	w.requireRepaired(owners, arenas)
}

// awaitEachOperation waits up to two minutes until every kind of operation has succeeded. On a busy
// machine, the faults can prevent all attempts of a rare one.
func awaitEachOperation(a *arena) {
	end := time.Now().Add(2 * time.Minute)
	for _, what := range names {
		for a.history.tally()[what][done] == 0 && time.Now().Before(end) {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

// checkCoverage fails the test if the faults have prevented every push or, after a full round,
// every operation of some kind.
func (w *testbed) checkCoverage(arenas []*arena, duration time.Duration) {
	total := make(map[string][3]int)
	for _, a := range arenas {
		for what, n := range a.history.tally() {
			sum := total[what]
			for i := range n {
				sum[i] += n[i]
			}
			total[what] = sum
		}
	}
	for _, what := range names {
		n := total[what]
		w.t.Logf("%s: %d done, %d refused, %d unknown", what, n[done], n[refused], n[open])
		isRequired := what == names[push] || duration >= roundTime
		if n[done] == 0 && isRequired {
			w.t.Errorf("no %s was done: this has shown nothing", what)
		}
	}
}

// summarize logs the faults, and the operations of the owners.
func (w *testbed) summarize(owners []*lifeClient) {
	for kind, n := range w.faults {
		w.t.Logf("%4d times %s", n, kind)
	}
	own := make(tally)
	for _, o := range owners {
		for what, n := range o.tally {
			own.count(what, n.ok, n.refused)
		}
	}
	w.t.Logf("clients with repositories of their own: %v", own)
}

// owners returns clients that each have their own repository, and that track the expected contents
// of that repository.
func (w *testbed) owners() []*lifeClient {
	return w.newOwners(2, min(testbedRate, testbedBytes/testbedTime.Seconds()), randomBlobs)
}

// These are the values of chaosClient.marks.
const (
	randomBlobs = false
	markedBlobs = true
)

// newOwners returns n owners, which together push rate bytes per second.
func (w *testbed) newOwners(n int, rate float64, marks bool) []*lifeClient {
	owners := make([]*lifeClient, n)
	var shared []blobSource
	var repositories []string
	for i := range owners {
		c := newChaosClient(i, w.seed, w.addresses(), rate/float64(len(owners)), &w.fault)
		c.marks = marks
		c.succeeded = &w.succeeded
		repositories = append(repositories, c.repo)
		owners[i] = &lifeClient{chaosClient: c, undelete: func(reference string) (string, error) {
			out, status := w.tool(i%len(w.registries), "undelete", "--json", reference)
			if status != 0 {
				return "", fmt.Errorf("undelete: status %d: %s", status, out)
			}
			return out, nil
		}}
		shared = append(shared, c.newBlob(100<<10), c.newBlob(1000))
	}
	for _, o := range owners {
		o.shared, o.others = shared, repositories
	}
	return owners
}

// round runs all clients while faults are injected, and returns the violations of guarantees that
// were seen.
func (w *testbed) round(a *arena, owners []*lifeClient, injectFaults func()) (seen []string) {
	require.NoError(w.t, a.prepare())
	seen = runOwners(owners, func() { runRacers(a, injectFaults) })
	w.heal()
	return append(seen, w.verify(owners, a)...)
}

// runRacers runs the clients of an arena until the function during returns.
func runRacers(a *arena, during func()) {
	var all sync.WaitGroup
	defer all.Wait()
	stop := make(chan struct{})
	defer close(stop)
	for i := range testbedRacers {
		all.Go(func() { a.racer(i).run(stop) })
	}
	for i := range testbedBuilders {
		all.Go(func() { a.racer(testbedRacers + i).build(stop) })
	}
	during()
}

// runOwners runs the owners until the function during returns, and returns the violations of
// guarantees that they have seen.
func runOwners(owners []*lifeClient, during func()) []string {
	var all sync.WaitGroup
	stop := make(chan struct{})
	seen := make([]string, len(owners))
	for i, o := range owners {
		o.begun, o.sent = time.Now(), 0
		all.Go(func() {
			if err := o.run(stop); err != nil {
				seen[i] = err.Error()
			}
		})
	}
	during()
	close(stop)
	all.Wait()
	return slices.DeleteFunc(seen, func(s string) bool { return s == "" })
}

// verify pulls everything through every registry, and checks the histories of the arenas.
func (w *testbed) verify(owners []*lifeClient, arenas ...*arena) (seen []string) {
	var mu sync.Mutex
	note := func(err error) {
		if err != nil {
			mu.Lock()
			seen = append(seen, err.Error())
			mu.Unlock()
		}
	}
	for _, m := range w.registries {
		var all errgroup.Group
		for _, o := range owners {
			c := o.on(m.process)
			c.http = newPatientClient()
			all.Go(func() error { note((&lifeClient{chaosClient: c}).verifyAll()); return nil })
		}
		_ = all.Wait()
		note(w.findUploads(m))
	}
	for _, a := range arenas {
		for i := range w.registries {
			note(a.pullAll(i))
		}
		v := a.history.judge()
		seen = append(seen, append(v.faults, a.broken...)...)
		w.log("%s: %d tags and images, of which %d have a wrong history", a.repo, v.histories, len(v.faults))
	}
	return seen
}

// requireRepaired runs "scrub" and "fsck", as an operator would, and then pulls everything from
// each group alone.
func (w *testbed) requireRepaired(owners []*lifeClient, arenas []*arena) {
	for _, m := range w.registries {
		requireNoFinding(w.t, m.process)
	}
	w.mustTool("scrub")
	if w.days > 0 || w.names != nil {
		w.mustTool("fsck", "--repair") // removes the leftovers of operations interrupted a day ago
	}
	require.Contains(w.t, w.mustTool("fsck", "--digests"), "nothing found")
	for _, m := range w.registries {
		m.stop()
	}
	if w.names == nil {
		w.mustTool("fsck", "--offline", "--repair")
		require.Contains(w.t, w.mustTool("fsck", "--offline"), "nothing found")
		require.Contains(w.t, w.mustTool("scrub", "--dry-run"), "nothing found")
	}
	for i, n := range w.nodes {
		if w.names != nil {
			w.separate(i)
			continue
		}
		m := w.registries[i]
		m.args[len(m.args)-1] = w.config(w.addressesOfGroup(n.group), n.group)
		w.start(m)
	}
	require.Empty(w.t, w.verify(owners, arenas...), "each group alone")
}
