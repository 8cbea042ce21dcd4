//go:build e2e

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// testbed is a complete deployment: three nodes and three registries, each with its own
// simulated network link to each node. In a Raft cluster, each registry is also a node.
type testbed struct {
	t          *testing.T
	program    string
	env        []string // additional environment variables
	began      time.Time
	nodes      [3]*machine
	extra      *machine // a second node of group 1, or nil; all registries share one link to it
	extraLink  *link
	registries [3]*machine
	links      [3][3]*link   // indexed by registry and node
	oneZone    bool          // whether the links never get a random delay
	names      []string      // the member names of a Raft cluster; empty for static groups
	clocks     bool          // whether the program supports a clock offset
	skew       time.Duration // the maximum clock offset
	days       time.Duration
	seed       uint64
	disks      uint64   // the number of calls of newIDs
	deck       []string // the kinds of faults to draw from
	minFaults  int      // how many faults breakFor must reach, even if that takes longer
	broken     int      // the number of faults injected so far
	faults     map[string]int
	fault      atomic.Pointer[string] // the active fault

	uploads     []string       // the paths of the blobs that were acknowledged during breakLink
	collections sync.WaitGroup // running garbage collections
	succeeded   sync.Map       // shared by the clients as chaosClient.succeeded
}

// log writes a line to the test's log, with the elapsed time.
func (w *testbed) log(format string, args ...any) {
	w.t.Logf("%8.3f  %s", time.Since(w.began).Seconds(), fmt.Sprintf(format, args...))
}

// machine is a simulated host that runs one process.
type machine struct {
	*process
	name   string
	listen string
	args   []string
	group  int           // the Elliptics group of a node, or 0
	data   string        // the data directory, or "" if it has none
	skew   time.Duration // the clock offset
	pid    atomic.Int64  // the ID of the latest process, for the goroutines of the simulated network
}

const (
	// clocked is the name of a build of the program with an adjustable clock. See tools/clock.
	clocked         = "elliptics-registry-clocked"
	clockOffset     = "CLOCK_OFFSET"
	maximumSkew     = 4 * time.Minute // keeps any two clocks within the allowed difference of ten minutes
	immutablePrefix = "v"
	diskSize        = 8 << 30 // of a node; its file system takes memory only for what is stored

	// unanswered is a command's exit status when a group did not respond.
	unanswered = 3
)

func newTestbed(t *testing.T, name string, seed uint64) *testbed {
	t.Helper()
	w := &testbed{t: t, program: name, began: time.Now(), seed: seed, deck: deck, skew: maximumSkew, faults: make(map[string]int)}
	w.fault.Store(new(string))
	binary, err := os.ReadFile(program(t, name))
	require.NoError(t, err)
	w.clocks = bytes.Contains(binary, []byte(clockOffset))
	return w
}

func startTestbed(t *testing.T, name string, seed uint64) *testbed {
	t.Helper()
	w := newTestbed(t, name, seed)
	w.deck = slices.Concat(deck, groupsDeck)
	w.startNodes(1, 2, 3)
	w.startRegistries()
	return w
}

// startNodes starts the three nodes, in the given groups.
func (w *testbed) startNodes(groups ...int) {
	w.t.Helper()
	for i := range w.nodes {
		w.nodes[i] = w.startNode(fmt.Sprintf("node %d", i+1), groups[i])
	}
}

func (w *testbed) startNode(name string, group int) *machine {
	w.t.Helper()
	m := &machine{name: name, listen: "127.0.0.1:" + freePort(w.t), group: group, data: filepath.Join(smallDisk(w.t, diskSize), "data")}
	m.args = []string{"node", "--listen", m.listen, "--group", fmt.Sprint(group), "--data", m.data}
	w.start(m)
	return m
}

// startRegistries connects each registry to all nodes.
func (w *testbed) startRegistries() {
	t := w.t
	t.Helper()
	for i := range w.registries {
		var nodes []string
		var groups []int
		if w.extra != nil {
			nodes = append(nodes, w.extraLink.addr)
		}
		for j, n := range w.nodes {
			w.links[i][j] = newLink(t, n.listen).listen(t)
			nodes = append(nodes, w.links[i][j].addr)
			groups = append(groups, n.group)
		}
		m := &machine{name: fmt.Sprintf("registry %d", i+1), listen: "127.0.0.1:" + freePort(t)}
		m.args = []string{"serve", "--listen", m.listen, "--config", w.config(nodes, slices.Compact(groups)...)}
		w.registries[i] = m
		w.start(m)
	}
}

// addresses returns the registries' addresses.
func (w *testbed) addresses() (list []string) {
	for _, r := range w.registries {
		list = append(list, r.listen)
	}
	return list
}

// config writes a configuration for some groups.
func (w *testbed) config(nodes []string, groups ...int) string {
	return withReleases(w.t, writeConfig(w.t, fmt.Sprintf("nodes: [%s], groups: [%s], waittimeout: 2s, checktimeout: 1s",
		strings.Join(nodes, ", "), strings.Trim(strings.ReplaceAll(fmt.Sprint(groups), " ", ", "), "[]"))))
}

// withReleases adds a rule to a configuration file that makes the release tags of an arena
// immutable.
func withReleases(t *testing.T, file string) string {
	t.Helper()
	rule := fmt.Sprintf("policy:\n  immutable:\n    - {name: releases, repositories: [\"**\"], tags: [\"%s[0-9]*\"]}\n", immutablePrefix)
	return filetest.Write(t, file, filetest.Read(t, file)+rule)
}

// environment returns a machine's environment, including its clock offset.
func (w *testbed) environment(m *machine) []string {
	if !w.clocks {
		return w.env
	}
	return append(slices.Clip(w.env), clockOffset+"="+(w.days+m.skew).String())
}

func (w *testbed) start(machines ...*machine) {
	w.t.Helper()
	for _, m := range machines {
		w.begin(m)
	}
	for _, m := range machines {
		w.await(m)
	}
}

// begin starts the process of a machine, and does not wait until the process is ready.
func (w *testbed) begin(m *machine) {
	w.t.Helper()
	ready := registryLine
	if m.args[0] == "node" {
		ready = nodeLine
	}
	if m.process != nil {
		m.replaced.Store(true)
	}
	cmd := exec.Command(program(w.t, w.program), m.args...)
	cmd.Env = append(append(os.Environ(), "REGISTRY_LOG_LEVEL=info"), w.environment(m)...)
	m.process = begin(w.t, ready, cmd)
	m.pid.Store(int64(cmd.Process.Pid))
}

func (w *testbed) await(m *machine) {
	w.t.Helper()
	require.NoError(w.t, m.await())
	if w.clocks && m.args[0] == "serve" {
		h := m.api(w.t).Do(http.MethodGet, "/v2/", nil).Header
		date, err := http.ParseTime(h.Get("Date"))
		require.NoError(w.t, err)
		require.WithinDuration(w.t, time.Now().Add(w.days+m.skew), date, time.Minute, "the clock of %s", m.name)
	}
}

// tool runs a command with the configuration and the clock of a registry.
func (w *testbed) tool(registry int, args ...string) (out string, status int) {
	m := w.registries[registry]
	out, err := command(w.t, w.environment(m), w.program, append(args, "--config", m.args[len(m.args)-1])...)
	if i := strings.IndexByte(out, '{'); i > 0 && slices.Contains(args, "--json") {
		out = out[i:] // skip the progress lines of a slow command
	}
	if err != nil {
		out += err.Error()
	}
	return out, exitStatus(err)
}

// exitStatus returns a command's exit status, or -1 if it did not start or exit.
func exitStatus(err error) int {
	if err == nil {
		return 0
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	return -1
}

// deck lists the faults of both groups and clusters. Faults that expose bugs only with lucky timing
// appear several times.
var deck = []string{
	"a registry is killed", "a registry is frozen", "a registry is frozen", "a registry is frozen",
	"a node is killed", "a node is frozen", "two nodes are killed", "all is killed",
	"a node is cut off", "a node is silent", "a registry is cut off", "each registry has lost another node", "all is slow",
	"a disk is replaced", "a clock is set", "a clock is set", "garbage is collected", "garbage is collected",
}

// breakFor injects faults one after another. Each fault is fully determined by the seed and by the
// fault's sequence number.
func (w *testbed) breakFor(duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end) || w.broken < w.minFaults; w.broken++ {
		cards := slices.Clone(w.deck)
		shuffle := rand.New(rand.NewPCG(w.seed, uint64(w.broken/len(cards))))
		shuffle.Shuffle(len(cards), func(i, j int) { cards[i], cards[j] = cards[j], cards[i] })
		plan := rand.New(rand.NewPCG(w.seed, 1<<32+uint64(w.broken)))
		w.breakSomething(cards[w.broken%len(cards)], plan)
		time.Sleep(time.Duration(500+plan.IntN(2000)) * time.Millisecond)
	}
}

// breakSomething injects one fault and then repairs it.
func (w *testbed) breakSomething(kind string, plan *rand.Rand) {
	if !w.oneZone {
		w.assignZones(plan)
	}
	r, n, pause := plan.IntN(3), plan.IntN(3), time.Duration(500+plan.IntN(2500))*time.Millisecond
	registry, node := w.registries[r], w.nodes[n]
	w.log("%s (%s, %s, %v)", kind, registry.name, node.name, pause)
	w.faults[kind]++
	w.fault.Store(&kind)
	defer w.fault.Store(new(string))
	switch kind {
	case "a registry is killed":
		w.kill(pause, registry)
	case "a registry is frozen":
		w.freeze(pause, registry)
	case "a node is killed":
		w.kill(pause, node)
	case "a node is frozen":
		w.freeze(pause, node)
	case "two nodes are killed":
		w.kill(pause, w.nodes[(n+1)%3], w.nodes[(n+2)%3])
	case "all is killed":
		w.kill(0, w.all()...)
	case "a node is cut off":
		w.disturb(pause, linkState{cut: true}, w.links[0][n], w.links[1][n], w.links[2][n])
	case "a node is silent":
		w.disturb(pause, linkState{silent: true}, w.links[0][n], w.links[1][n], w.links[2][n])
	case "a registry is cut off":
		w.disturb(pause, linkState{cut: true}, w.links[r][:]...)
	case "each registry has lost another node":
		w.disturb(pause, linkState{cut: true}, w.links[0][n], w.links[1][(n+1)%3], w.links[2][(n+2)%3])
	case "all is slow":
		w.disturb(pause, linkState{delay: 40 * time.Millisecond}, slices.Concat(w.links[0][:], w.links[1][:], w.links[2][:])...)
	case "a disk is replaced":
		w.replaceDisk(pause, node)
	case "a node loses its records":
		w.wipeRecords(node, w.nodes[(n+1)%3], w.nodes[(n+2)%3], pause)
	case "a clock is set":
		m := w.all()[plan.IntN(len(w.all()))]
		m.skew = time.Duration(plan.Int64N(int64(2*w.skew))) - w.skew
		w.kill(0, m)
	case "garbage is collected": // runs in the background, because a collection takes a while
		w.collections.Go(func() {
			if out, status := w.tool(r, "garbage-collect"); status != 0 && status != unanswered {
				w.t.Errorf("garbage-collect: status %d: %s", status, out)
			}
		})
	default:
		if w.names != nil {
			w.breakFormed(kind, plan, pause)
		} else {
			w.breakGroups(kind, r, n, pause)
		}
	}
}

// assignZones gives about half of the links the delay between two zones.
func (w *testbed) assignZones(plan *rand.Rand) {
	for i := range w.links {
		for j := range w.links[i] {
			w.links[i][j].set(linkState{delay: time.Duration(plan.IntN(2)*(3+plan.IntN(5))) * time.Millisecond})
		}
	}
}

func (w *testbed) all() []*machine {
	if w.names != nil {
		return w.nodes[:]
	}
	machines := append(w.nodes[:], w.registries[:]...)
	if w.extra != nil {
		machines = append(machines, w.extra)
	}
	return machines
}

func (w *testbed) kill(pause time.Duration, machines ...*machine) {
	for _, m := range machines {
		m.kill()
	}
	time.Sleep(pause)
	w.start(machines...)
}

func (w *testbed) freeze(pause time.Duration, m *machine) {
	require.NoError(w.t, m.cmd.Process.Signal(syscall.SIGSTOP))
	time.Sleep(pause)
	require.NoError(w.t, m.cmd.Process.Signal(syscall.SIGCONT))
}

func (w *testbed) disturb(pause time.Duration, s linkState, links ...*link) {
	before := make([]linkState, len(links))
	for i, l := range links {
		before[i], _ = l.now()
		l.set(s)
	}
	time.Sleep(pause)
	for i, l := range links {
		l.set(before[i])
	}
}

// replaceDisk gives a node an empty disk, and waits until the disk is backfilled.
func (w *testbed) replaceDisk(pause time.Duration, node *machine) {
	node.kill()
	require.NoError(w.t, os.RemoveAll(node.data))
	time.Sleep(pause)
	if w.names != nil {
		w.start(node)
		w.awaitComplete()
		return
	}
	before := w.backfills()
	w.start(node)
	w.awaitBackfill(before)
}

// wipeRecords tests that a node without its records does not count towards a quorum. First, the
// node named stale is stopped, so that it misses the latest writes. Then the node named current,
// which has these writes, is stopped for a while. The remaining node loses its records but keeps
// its ids, and restarts immediately, together with the stale node. A registry that counted the
// wiped node would now return stale data.
func (w *testbed) wipeRecords(node, stale, current *machine, pause time.Duration) {
	ids, err := os.ReadFile(w.idsFile(node))
	require.NoError(w.t, err)
	before := w.backfills()

	stale.kill()
	time.Sleep(pause)
	current.kill()
	w.emptyDisk(node, ids)
	w.start(node, stale)
	time.Sleep(pause)
	w.start(current)
	w.awaitBackfill(before)
}

func (w *testbed) idsFile(node *machine) string {
	files, err := filepath.Glob(filepath.Join(node.data, "group-*", "ids"))
	require.NoError(w.t, err)
	require.Len(w.t, files, 1)
	return files[0]
}

// emptyDisk kills a node, and leaves only the given ids on its disk.
func (w *testbed) emptyDisk(node *machine, ids []byte) {
	file := w.idsFile(node)
	node.kill()
	require.NoError(w.t, os.RemoveAll(node.data))
	require.NoError(w.t, os.MkdirAll(filepath.Dir(file), 0o700))
	filetest.Write(w.t, file, string(ids))
}

// backfills counts the backfills that the running registries have completed.
func (w *testbed) backfills() (n int) {
	for _, r := range w.registries {
		n += strings.Count(r.output(), "this registry's records were copied to the new disks")
	}
	return n
}

func (w *testbed) awaitBackfill(before int) {
	require.Eventually(w.t, func() bool { return w.backfills() > before }, 5*time.Minute, 100*time.Millisecond, "the node was not backfilled")
}

// mustTool runs a command until it succeeds, within a time limit. The nodes may still be
// reconnecting, and a busy machine may need several attempts.
func (w *testbed) mustTool(args ...string) string {
	w.t.Helper()
	return w.mustToolOn(0, args...)
}

// mustToolOn is like mustTool, but uses the given registry's configuration.
func (w *testbed) mustToolOn(registry int, args ...string) string {
	w.t.Helper()
	for end := time.Now().Add(startTimeout + commandTimeout); ; time.Sleep(time.Second) {
		out, status := w.tool(registry, args...)
		if status == 0 {
			w.log("%v: %s", args, tail(strings.TrimSpace(out), 300))
			return out
		}
		if time.Now().After(end) {
			w.t.Fatalf("%v: status %d: %s", args, status, tail(out, 2000))
		}
	}
}

// heal ends all faults, and waits until all registries accept pushes.
func (w *testbed) heal() {
	w.t.Helper()
	defer w.collections.Wait()
	for i := range w.links {
		for j := range w.links[i] {
			w.links[i][j].set(linkState{})
		}
		require.Eventually(w.t, func() bool {
			_, err := pushBlob(w.registries[i].process, "healed", content(1, 100_000))
			return err == nil
		}, startTimeout, 100*time.Millisecond, "%s did not recover", w.registries[i].name)
	}
}

// passDay kills all processes, as a power failure would. It restarts them with clocks that are one
// day later, and then collects garbage.
func (w *testbed) passDay() {
	w.t.Helper()
	for _, m := range w.all() {
		m.kill()
	}
	w.days += 25 * time.Hour
	w.start(w.all()...)
	w.heal()
	w.log("a day has passed")
	w.mustTool("garbage-collect")
}
