//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

// chaosTime is the default duration of the faults. E2E_CHAOS=10m selects a long run with a random
// seed, and E2E_CHAOS_SEED repeats an earlier run.
const chaosTime = 25 * time.Second

// chaosBytes limits the total number of bytes that the clients push, and chaosRate limits the bytes
// per second. The limits are needed because the nodes' file systems are in memory.
const (
	chaosBytes = 1 << 30
	chaosRate  = 8 << 20
)

// TestChaos runs two registries on three single-node groups. Clients push, pull, tag, and delete
// while nodes are killed, frozen, filled up, or replaced by empty ones, and registries are killed.
// Afterwards every acknowledged image must be intact and every deleted image must be absent, on
// both registries and on each group alone.
func TestChaos(t *testing.T) {
	t.Parallel()
	duration, seed := sizeOf(t, "E2E_CHAOS", chaosTime)
	rate := min(chaosRate, chaosBytes/duration.Seconds())
	c := startChaos(t, int64(rate*duration.Seconds()), true, "elliptics-registry")

	clients := make([]*chaosClient, 4)
	done := make(chan error, len(clients)+racers)
	race, began := races{history: make(map[string][]porcupine.Operation)}, time.Now()
	for i := range racers {
		racer := newRacer(100+i, seed, c.listen[:], &c.fault)
		if i == 0 {
			require.NoError(t, race.prepare(racer))
		}
		go func() { done <- race.run(racer, began, c.stop) }()
	}
	for i := range clients {
		clients[i] = newChaosClient(i, seed, c.listen[:], rate/float64(len(clients)), &c.fault)
		clients[i].succeeded = &c.succeeded
		go func() { done <- clients[i].run(c.stop) }()
	}
	c.breakFor(duration, rand.New(rand.NewPCG(seed, 0)), done, "node killed", "node frozen", "node full", "registry killed", "node and registry killed", "two nodes killed", replaced)
	c.stopAfter(done, "push", "pull", "tag", "delete")
	total := make(tally)
	for range len(clients) + racers {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	for _, client := range clients {
		for what, n := range client.tally {
			total.count(what, n.ok, n.refused)
		}
	}
	tags, operations, undecided, err := race.judge()
	t.Logf("tags that several clients used at once: %d, with %d operations, %d of them refused; not decided: %d", tags, operations, race.refused, undecided)
	require.NoError(t, err, "seed %d", seed)
	require.NotZero(t, operations)
	t.Logf("faults: %v", c.faults)
	for _, what := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%s: %v", what, total[what])
	}
	require.False(t, t.Failed(), "seed %d", seed)

	c.requireRecovered()
	for _, client := range clients {
		require.NoError(t, client.verify(), "seed %d", seed)
	}
	c.checkAndScrub()
	// Each group alone must have all the data.
	for g := range c.nodes {
		alone := serve(t, "--config", c.config([]int{g}))
		for _, client := range clients {
			require.NoError(t, client.on(alone).verify(), "group %d alone, seed %d", g+1, seed)
		}
		alone.stop()
	}
}

// sizeOf reads a test's duration from an environment variable. It reads the random seed from a
// second variable, whose name has the suffix _SEED. If the variables are not set, the run is short
// and uses a fixed seed.
func sizeOf(t *testing.T, variable string, small time.Duration) (duration time.Duration, seed uint64) {
	duration, seed = small, 1
	var err error
	if s := os.Getenv(variable); s != "" {
		seed = rand.Uint64()
		duration, err = time.ParseDuration(s)
		require.NoError(t, err, variable)
	}
	if s := os.Getenv(variable + "_SEED"); s != "" {
		seed, err = strconv.ParseUint(s, 10, 64)
		require.NoError(t, err, variable+"_SEED")
	}
	t.Logf("%s=%v %[1]s_SEED=%[3]d", variable, duration, seed)
	return duration, seed
}

// chaos is the cluster into which faults are injected.
type chaos struct {
	t       *testing.T
	program string        // the registries' program
	env     []string      // the registries' environment
	stop    chan struct{} // closed to stop the clients
	nodes   [3]*process
	spare   [3]string // for each group, the address at which a new node may join
	dirs    [3]string // each node's own small file system
	front   [2]*process
	listen  [2]string
	file    string // the configuration of both registries
	faults  map[string]int
	fault   atomic.Pointer[string] // the active fault

	succeeded sync.Map // shared by the clients as chaosClient.succeeded
}

// replaced names the fault in which a node is replaced. It is the only fault that requires the
// registries to know the addresses in chaos.spare.
const replaced = "node replaced"

// startChaos starts a cluster whose disks hold little more than the given number of bytes.
func startChaos(t *testing.T, bytes int64, joins bool, program string, env ...string) *chaos {
	c := &chaos{t: t, program: program, env: env, stop: make(chan struct{}), faults: make(map[string]int)}
	c.fault.Store(new(string))
	size := 400<<20 + int(bytes*5/2) // a node and its replacement each hold a full copy
	for i := range c.nodes {
		c.dirs[i] = smallDisk(t, size)
		c.nodes[i] = c.runNode(i, "127.0.0.1:"+freePort(t))
		c.spare[i] = "127.0.0.1:" + freePort(t)
	}
	c.file = c.config([]int{0, 1, 2})
	if joins {
		c.file = c.config([]int{0, 1, 2}, c.spare[:]...)
	}
	for i := range c.front {
		c.serve(i, "127.0.0.1:0")
		c.listen[i] = strings.Replace(c.front[i].addr, "localhost", "127.0.0.1", 1)
	}
	return c
}

func (c *chaos) runNode(i int, listen string) *process {
	return runNode(c.t, "--listen", listen, "--group", fmt.Sprint(i+1), "--data", c.data(i, listen))
}

// data returns the data directory of the node that belongs to group i and listens on the given
// address.
func (c *chaos) data(i int, listen string) string {
	return filepath.Join(c.dirs[i], strings.ReplaceAll(listen, ":", "-"))
}

// config writes a configuration for the given groups, with additional remotes for nodes that may
// join.
func (c *chaos) config(nodes []int, remotes ...string) string {
	var groups []string
	for _, i := range nodes {
		remotes = append(remotes, c.nodes[i].addr)
		groups = append(groups, fmt.Sprint(i+1))
	}
	return writeConfig(c.t, fmt.Sprintf("nodes: [%s], groups: [%s], waittimeout: 2s, checktimeout: 1s", strings.Join(remotes, ", "), strings.Join(groups, ", ")))
}

// breakFor injects faults of the given kinds for a duration, or until a client fails.
func (c *chaos) breakFor(duration time.Duration, plan *rand.Rand, done chan error, kinds ...string) {
	for end := time.Now().Add(duration); time.Now().Before(end); {
		c.breakSomething(plan, kinds)
		select {
		case broken := <-done:
			done <- broken
			return
		default:
		}
	}
}

// stopAfter stops the clients when each of the given operations has succeeded at least once, or
// when a client has failed. On a busy machine, the faults can prevent every attempt, so the clients
// continue without faults.
func (c *chaos) stopAfter(done chan error, operations ...string) {
	defer close(c.stop)
	for end := time.Now().Add(2 * time.Minute); len(done) == 0; time.Sleep(100 * time.Millisecond) {
		operations = slices.DeleteFunc(operations, func(what string) bool {
			_, ok := c.succeeded.Load(what)
			return ok
		})
		if len(operations) == 0 {
			return
		}
		if time.Now().After(end) {
			c.t.Errorf("these operations never succeeded: %v", operations)
			return
		}
	}
}

// breakSomething injects one fault and then repairs it. The other nodes stay healthy, except in the
// last case of the switch statement, in which the quorum is lost for a while.
func (c *chaos) breakSomething(plan *rand.Rand, kinds []string) {
	i, j, pause := plan.IntN(len(c.nodes)), plan.IntN(len(c.front)), time.Duration(500+plan.IntN(3000))*time.Millisecond
	kind := kinds[plan.IntN(len(kinds))]
	if len(c.faults) == 0 && slices.Contains(kinds, replaced) { // ensure that even a short run replaces a node
		kind = replaced
	}
	c.faults[kind]++
	c.fault.Store(&kind)
	rest := time.Duration(plan.IntN(700)) * time.Millisecond
	switch kind {
	case "node killed":
		c.t.Logf("node %d is killed for %v", i+1, pause)
		c.kill(pause, i)
	case "node frozen":
		c.t.Logf("node %d is frozen for %v", i+1, pause)
		c.signal(i, syscall.SIGSTOP)
		time.Sleep(pause)
		c.signal(i, syscall.SIGCONT)
	case "node full":
		c.t.Logf("the disk of node %d is full for %v", i+1, pause)
		filler := filepath.Join(c.dirs[i], "filler")
		c.fill(filler)
		time.Sleep(pause)
		require.NoError(c.t, os.Remove(filler))
	case "registry killed":
		c.t.Logf("registry %d is killed for %v", j+1, pause)
		c.front[j].kill()
		time.Sleep(pause)
		c.serve(j, c.listen[j])
	case "node and registry killed":
		c.t.Logf("node %d and registry %d are killed for %v", i+1, j+1, pause)
		c.front[j].kill()
		c.kill(pause, i)
		c.serve(j, c.listen[j])
	case "two nodes killed":
		c.t.Logf("all nodes but %d are killed for %v", i+1, pause)
		c.kill(pause, (i+1)%3, (i+2)%3)
	case replaced:
		c.t.Logf("an empty node joins group %d, and the old one leaves after %v", i+1, pause)
		c.replace(pause, i)
	}
	none := "no fault, or none any more"
	c.fault.Store(&none)
	time.Sleep(rest)
}

// kill kills nodes and starts them again.
func (c *chaos) kill(pause time.Duration, nodes ...int) {
	for _, i := range nodes {
		c.nodes[i].kill()
	}
	time.Sleep(pause)
	for _, i := range nodes {
		c.nodes[i] = c.runNode(i, strings.TrimSuffix(c.nodes[i].addr, ":2"))
	}
}

// replace replaces the node of a group in two steps. First, it adds an empty node, and moves the
// new node's share of the keys there. Then the old node leaves, and the remaining keys are moved as
// well.
func (c *chaos) replace(pause time.Duration, i int) {
	old, listen := c.nodes[i], strings.TrimSuffix(c.nodes[i].addr, ":2")
	joined := c.runNode(i, c.spare[i])
	time.Sleep(pause)
	must(c.t, nil, "elliptics-registry", "merge", "--config", c.file)
	must(c.t, nil, "elliptics-registry", "merge", "--config", c.file, "--leave", listen+":2")
	old.stop()
	require.NoError(c.t, os.RemoveAll(c.data(i, listen)))
	c.nodes[i], c.spare[i] = joined, listen
}

func (c *chaos) serve(j int, listen string) {
	c.front[j] = startProgram(c.t, c.program, c.env, registryLine, "serve", "--config", c.file, "--listen", listen)
}

func (c *chaos) signal(i int, s syscall.Signal) {
	require.NoError(c.t, c.nodes[i].cmd.Process.Signal(s))
}

// fill uses up all free disk space.
func (c *chaos) fill(path string) {
	f, err := os.Create(path)
	require.NoError(c.t, err)
	defer f.Close()
	for chunk := int64(64 << 20); chunk > 0; {
		info, err := f.Stat()
		require.NoError(c.t, err)
		if err := syscall.Fallocate(int(f.Fd()), 0, info.Size(), chunk); err != nil {
			require.ErrorIs(c.t, err, syscall.ENOSPC)
			chunk /= 4
		}
		if chunk < 4096 {
			return
		}
	}
}

// requireRecovered waits until both registries serve again.
func (c *chaos) requireRecovered() {
	c.t.Helper()
	for _, p := range c.front {
		require.Eventually(c.t, func() bool {
			_, err := pushBlob(p, "recovered", content(1, 100_000))
			return err == nil
		}, 30*time.Second, 100*time.Millisecond, "a registry did not recover")
	}
}

// checkAndScrub does what an operator does after an incident. While the registries run, "fsck" must
// find no problems, and "scrub" makes the groups equal. With the registries stopped, "fsck" finds
// the leftovers of interrupted operations.
func (c *chaos) checkAndScrub() {
	c.t.Helper()
	file := c.config([]int{0, 1, 2}) // omits the nodes that have left
	tool := func(args ...string) string {
		out := must(c.t, nil, "elliptics-registry", append(args, "--config", file)...)
		c.t.Logf("%v: %s", args, tail(strings.TrimSpace(out), 300))
		return out
	}
	require.Contains(c.t, tool("fsck", "--digests"), "nothing found")
	tool("scrub")
	for _, p := range c.front {
		p.stop()
	}
	tool("fsck", "--offline", "--repair")
	require.Contains(c.t, tool("fsck", "--offline", "--digests"), "nothing found")
	require.Contains(c.t, tool("scrub", "--dry-run"), "nothing found")
}
