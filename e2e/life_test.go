//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const (
	// lifeTime is the default duration of the test. E2E_LIFE=10m selects a long run, and
	// -seed repeats an earlier run.
	lifeTime = 20 * time.Second
	// lifeRate is the clients' total push rate in bytes per second, and lifeBytes limits the total
	// bytes.
	lifeRate  = 3 << 20
	lifeBytes = 1 << 30
	// goneTime limits how long garbage collection may take. The test adds its own duration,
	// because a backlog builds up while nodes are down.
	goneTime = 5 * time.Minute
)

// Three registries run on three groups with a grace period of seconds. Garbage is collected while
// clients push, mount, tag, attach, delete, and undelete, and while nodes and registries are
// killed. At the end, every expected image must be intact, and no group may hold data of an
// unreferenced blob.
func TestLife(t *testing.T) {
	t.Parallel()
	duration, seed := sizeOf(t, "E2E_LIFE", lifeTime)
	rate := min(lifeRate, lifeBytes/duration.Seconds())
	w := newTestbed(t, hasty, seed)
	w.env = []string{
		"REGISTRY_STORAGE_ELLIPTICS_KEEPDELETED=4s",
		"REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING_AGE=5s",
	}
	w.deck = []string{"a node is killed", "a registry is killed", "a node and a registry are killed", "two nodes are killed"}
	w.oneZone = true // A push must finish within about one shortened hour.
	w.startNodes(1, 2, 3)
	w.startRegistries()

	clients := w.newOwners(4, rate, markedBlobs)
	violations := runOwners(clients, func() {
		w.breakFor(duration)
		w.awaitSuccess("push", "mount", "tag", "attach", "delete", "undelete", "pull")
	})
	w.summarize(clients)
	require.Empty(t, violations, "seed %d", seed)

	w.heal()
	needed := make(map[string]bool)
	for _, client := range clients {
		require.NoError(t, client.decide(), "seed %d", seed)
		client.needed(needed)
	}
	require.NotEmpty(t, needed)
	began, seen := time.Now(), 0
	var left []string
	for g := range w.nodes {
		for {
			found, err := marksOf(w.nodes[g].addr, g+1)
			require.NoError(t, err)
			seen = max(seen, len(found))
			maps.DeleteFunc(found, func(mark, _ string) bool { return needed[mark] })
			left = slices.Collect(maps.Values(found))
			if len(left) == 0 || time.Since(began) > goneTime+duration {
				break
			}
			time.Sleep(time.Second)
		}
		require.Empty(t, left, "unreferenced data is still on the disk of group %d, seed %d", g+1, seed)
	}
	t.Logf("blobs that are needed: %d; there were %d when the clients had ended, and after %v no others", len(needed), seen, time.Since(began).Round(time.Second))
	require.Empty(t, w.verify(clients), "after the garbage was collected, seed %d", seed)
}

// awaitSuccess waits until each operation has succeeded for some client. On a busy machine, the
// faults can prevent every attempt.
func (w *testbed) awaitSuccess(operations ...string) {
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		operations = slices.DeleteFunc(operations, func(what string) bool {
			_, ok := w.succeeded.Load(what)
			return ok
		})
		if len(operations) == 0 {
			return
		}
	}
	w.t.Errorf("these operations never succeeded: %v", operations)
}

// sizeOf reads a test's duration from an environment variable. Without the variable, the run is
// short, and its default seed is fixed.
func sizeOf(t *testing.T, variable string, small time.Duration) (duration time.Duration, seed uint64) {
	duration, seed = small, 1
	var err error
	if s := os.Getenv(variable); s != "" {
		seed = rand.Uint64()
		duration, err = time.ParseDuration(s)
		require.NoError(t, err, variable)
	}
	seed = seedtest.First(seed)
	t.Logf("to repeat this run: %s=%v and -seed=%d", variable, duration, seed)
	return duration, seed
}

// marksOf returns the markers (see markPattern) of all blobs whose data is stored in a group. It
// maps each marker to the beginning of a record that contains the marker.
func marksOf(node string, group int) (map[string]string, error) {
	client, err := elliptics.New(elliptics.Config{Remotes: []string{node}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), goneTime)
	defer cancel()
	if err := client.Wait(ctx); err != nil {
		return nil, err
	}
	found := make(map[string]string)
	for e, err := range client.NewSession().Iterate(ctx, uint32(group), elliptics.Iteration{Data: true}) {
		if err != nil {
			return nil, err
		}
		if e.UserFlags == 0 { // a Raft log entry, which later entries will overwrite
			continue
		}
		if mark := markPattern.Find(e.Data); mark != nil {
			found[string(mark)] = fmt.Sprintf("%s in %.120q", mark, e.Data[:min(len(e.Data), 200)])
		}
	}
	return found, nil
}
