//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

const (
	// lifeTime is the default duration of the test. E2E_LIFE=10m selects a long run, and
	// E2E_LIFE_SEED repeats an earlier run.
	lifeTime = 20 * time.Second
	// lifeRate is the clients' total push rate in bytes per second, and lifeBytes limits the total
	// bytes.
	lifeRate  = 3 << 20
	lifeBytes = 1 << 30
	// goneTime limits how long garbage collection may take. The test adds its own duration,
	// because a backlog builds up while nodes are down.
	goneTime = 5 * time.Minute
)

// Two registries run on three groups with a grace period of seconds. Garbage is collected while
// clients push, mount, tag, attach, delete, and undelete, and while nodes and registries are
// killed. At the end, every expected image must be intact, and no group may hold data of an
// unreferenced blob.
func TestLife(t *testing.T) {
	t.Parallel()
	duration, seed := sizeOf(t, "E2E_LIFE", lifeTime)
	rate := min(lifeRate, lifeBytes/duration.Seconds())
	env := []string{
		"REGISTRY_STORAGE_ELLIPTICS_KEEPDELETED=4s",
		"REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING_AGE=5s",
	}
	c := startChaos(t, int64(rate*duration.Seconds()), false, hasty, env...)

	plan := rand.New(rand.NewPCG(seed, 0))
	clients := make([]*lifeClient, 4)
	var shared []blobSource
	for i := range clients {
		client := newChaosClient(i, seed, c.listen[:], rate/float64(len(clients)), &c.fault)
		client.marks, client.succeeded = true, &c.succeeded
		clients[i] = &lifeClient{chaosClient: client, undelete: func(reference string) (string, error) {
			return command(t, env, hasty, "undelete", "--config", c.file, "--json", reference)
		}}
		shared = append(shared, client.newBlob(100<<10), client.newBlob(1000))
	}
	done := make(chan error, len(clients))
	for _, client := range clients {
		client.shared = shared
		for _, o := range clients {
			client.others = append(client.others, o.repo)
		}
		go func() { done <- client.run(c.stop) }()
	}
	c.breakFor(duration, plan, done, "node killed", "registry killed", "node and registry killed", "two nodes killed")
	c.stopAfter(done, "push", "mount", "tag", "attach", "delete", "undelete", "pull")
	total := make(tally)
	for range clients {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	for _, client := range clients {
		for what, n := range client.tally {
			total.count(what, n.ok, n.refused)
		}
	}
	t.Logf("faults: %v", c.faults)
	for _, what := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%s: %v", what, total[what])
	}
	require.False(t, t.Failed(), "seed %d", seed)

	c.requireRecovered()
	needed := make(map[string]bool)
	for _, client := range clients {
		require.NoError(t, client.decide(), "seed %d", seed)
		client.needed(needed)
	}
	require.NotEmpty(t, needed)
	began, seen := time.Now(), 0
	var left []string
	for g := range c.nodes {
		for {
			found, err := marksOf(c.nodes[g].addr, g+1)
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
	for _, p := range c.front {
		var all errgroup.Group
		for _, client := range clients {
			all.Go((&lifeClient{chaosClient: client.on(p)}).verifyAll)
		}
		require.NoError(t, all.Wait(), "after the garbage was collected, seed %d", seed)
	}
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
