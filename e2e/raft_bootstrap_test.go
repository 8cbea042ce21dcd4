//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// with inserts flags before a machine's existing flags.
func (m *machine) with(flags ...string) {
	m.args = slices.Concat(m.args[:1:1], flags, m.args[1:])
}

// clusterOf returns the ID of a machine's cluster, or "" if it has none.
func (w *testbed) clusterOf(m *machine) string {
	b, err := os.ReadFile(filepath.Join(m.data, "cluster.json"))
	require.NoError(w.t, err)
	var id struct{ Cluster string }
	require.NoError(w.t, json.Unmarshal(b, &id))
	return id.Cluster
}

func (w *testbed) requireOneCluster() {
	w.t.Helper()
	w.awaitComplete()
	for _, m := range w.registries {
		require.Equal(w.t, w.clusterOf(w.registries[0]), w.clusterOf(m), m.name)
	}
}

// requireEverywhere pulls a layer from each machine.
func (w *testbed) requireEverywhere(digest string, size int64) {
	w.t.Helper()
	for _, m := range w.registries {
		requireBlob(w.t, m.process, "app", digest, size)
	}
}

// alone starts a machine as a standalone registry, pushes a layer, and stops it.
func (w *testbed) alone(m *machine, seed byte) (digest string) {
	w.t.Helper()
	p := serve(w.t, "--data", m.data)
	digest = mustPushBlob(w.t, p, "app", content(seed, 100_000))
	p.stop()
	return digest
}

// Machines start at different times and in any order. They have different seed lists, which include
// an unreachable name. They report which machines they are waiting for, and serve once all have
// started.
func TestFormLate(t *testing.T) {
	t.Parallel()
	w := newFormed(t, "elliptics-registry", 1)
	one, two, three := w.registries[0], w.registries[1], w.registries[2]
	waits := func(machine int, text string) {
		t.Helper()
		require.Eventually(t, func() bool {
			out, _ := w.tool(machine, "cluster", "status")
			return strings.Contains(out, text)
		}, startTimeout, 100*time.Millisecond, "%q in the status", text)
	}
	w.begin(three)
	requireLog(t, three.process, w.names[0]+`\" (`)
	args := two.args
	two.with("--cluster", strings.Join(w.names, ",")+",no..where:5010")
	w.begin(two)
	waits(1, `"no..where" (`)
	waits(2, "another list")
	w.begin(one)
	require.Empty(t, w.clusterOf(three))
	two.kill()
	two.args = args
	w.begin(two)
	for _, m := range w.registries {
		w.await(m)
	}
	w.requireOneCluster()

	// Running the same command again on a running machine changes nothing.
	again := &machine{name: "again", args: slices.Clone(two.args)}
	again.args[2] = "127.0.0.1:" + freePort(t)
	w.begin(again)
	require.ErrorContains(t, again.await(), "in use")
	digest := mustPushBlob(t, two.process, "app", content(1, 100_000))
	w.requireEverywhere(digest, 100_000)
}

// Links break and processes are killed while a cluster forms. At most one cluster is ever formed.
func TestFormWhileLinksBreak(t *testing.T) {
	t.Parallel()
	w := newFormed(t, "elliptics-registry", 1)
	seed := seedtest.First(rand.Uint64())
	t.Logf("to repeat this run: -seed=%d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	for _, m := range w.registries {
		w.begin(m)
	}
	for range 40 {
		for from := range w.links {
			for to := range w.links[from] {
				w.links[from][to].set(linkState{cut: random.IntN(2) == 0})
			}
		}
		time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
		if random.IntN(8) == 0 {
			m := w.registries[random.IntN(3)]
			m.kill()
			w.begin(m)
		}
	}
	for from := range w.links {
		for to := range w.links[from] {
			w.links[from][to].set(linkState{})
		}
	}
	for _, m := range w.registries {
		w.await(m)
	}
	w.requireOneCluster()
}

// Empty machines join a standalone registry, and then serve its images.
func TestFormAroundRegistry(t *testing.T) {
	t.Parallel()
	w := newFormed(t, "elliptics-registry", 1)
	digest := w.alone(w.registries[1], 1)
	w.start(w.registries[:]...)
	w.requireOneCluster()
	w.requireEverywhere(digest, 100_000)

	// A machine that has lost its disk joins again when it is started with the same command.
	w.replaceDisk(0, w.registries[1])
	w.requireEverywhere(digest, 100_000)
}

// Two registries with data are never merged, and neither is wiped. The machines refuse to start and
// give the reason.
func TestFormRefuses(t *testing.T) {
	t.Parallel()
	w := newFormed(t, "elliptics-registry", 1)
	one, two, three := w.registries[0], w.registries[1], w.registries[2]
	first, second := w.alone(one, 1), w.alone(two, 2)
	w.begin(one)
	w.begin(two)
	// Wait until one of the machines has refused to form the cluster. The other machine keeps
	// waiting for it.
	require.Eventually(t, func() bool {
		return strings.Contains(one.output()+two.output(), "have images of their own")
	}, startTimeout, 10*time.Millisecond)
	one.kill()
	two.kill()
	for m, digest := range map[*machine]string{one: first, two: second} {
		p := serve(t, "--data", m.data)
		requireBlob(t, p, "app", digest, 100_000)
		p.stop()
	}

	// A machine cannot join if it has its own images, or belongs to another cluster.
	one.with("--cluster", w.names[0])
	w.start(one)
	w.begin(two)
	require.ErrorContains(t, two.await(), "has images of its own")
	three.with("--cluster", w.names[2])
	w.start(three)
	three.stop()
	three.with("--cluster", w.names[0]+","+w.names[2])
	w.begin(three)
	require.ErrorContains(t, three.await(), fmt.Sprintf("%s: belongs to the cluster %s, and this machine belongs to %s", w.names[0], w.clusterOf(one), w.clusterOf(three)))
	requireBlob(t, one.process, "app", first, 100_000)
}

// A command stores data on a machine that is still waiting for its peers. The data survives when
// the machine joins them.
func TestFormDuringImport(t *testing.T) {
	t.Parallel()
	w := newFormed(t, "elliptics-registry", 1)
	source := filepath.Join(t.TempDir(), "source")
	p := serve(t, "--data", source)
	mustPushBlob(t, p, "app", raceConfig.content())
	manifest := registrytest.NewBlob(manifestType, newImage([]blobSource{raceConfig}, nil).manifest)
	image := p.api(t).Push("app", registrytest.Manifest{Blob: manifest}).Digest.String()
	p.stop()
	layout := filepath.Join(t.TempDir(), "layout")
	must(t, nil, "elliptics-registry", "export", layout, "--data", source)
	for _, m := range w.registries[:2] {
		w.begin(m)
	}
	requireLog(t, w.registries[0].process, w.names[2]+`\" (`)
	want := http.StatusNotFound
	for i := range 2 {
		out, status := w.tool(i, "import", layout)
		if status == 0 {
			want = http.StatusOK
		}
		t.Logf("import: status %d: %s", status, out)
	}
	w.begin(w.registries[2])
	for _, m := range w.registries {
		w.await(m)
	}
	w.requireOneCluster()
	for _, m := range w.registries {
		status := m.api(t).Do(http.MethodGet, "/v2/app/manifests/"+image, nil).StatusCode
		require.Equal(t, want, status, m.name)
	}
}

// A command does not lock the directory of a stopped member, because the lock would prevent the
// registry from starting.
func TestCommandOnStoppedMachine(t *testing.T) {
	t.Parallel()
	w := startFormed(t, "elliptics-registry", 1)
	w.registries[0].kill()
	out, status := w.tool(0, "garbage-collect")
	require.Equal(t, unanswered, status, out)
	require.Contains(t, out, "start it, or run this command on another machine")
	w.mustToolOn(1, "garbage-collect")
	w.start(w.registries[0])
	w.mustToolOn(0, "garbage-collect")
}
