//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// outageDuration is how long clients work while a machine is down. In the build in which an hour
// lasts one second, this exceeds all grace periods.
const outageDuration = 12 * time.Second

// One of three machines is down for a long time. The other two handle pushes, deletions, a new
// immutable tag, undelete, retention, garbage collection, and exports. The machine restarts with
// the same command, catches up quickly, and resurrects no deleted data.
func TestMachineDownForLong(t *testing.T) {
	t.Parallel()
	w := newFormed(t, hasty, 1)
	w.env = []string{"REGISTRY_STORAGE_ELLIPTICS_KEEPDELETED=4s", "REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING_AGE=5s"}
	for _, m := range w.registries {
		f, err := os.OpenFile(m.args[len(m.args)-1], os.O_APPEND|os.O_WRONLY, 0)
		require.NoError(t, err)
		_, err = fmt.Fprintln(f, `  retention: [{name: nightly, repositories: ["ci/**"], tags: ["nightly-*"], newest: 1}]`)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	w.start(w.registries[:]...)
	w.awaitComplete()

	client := newChaosClient(0, 1, w.addresses()[:2], 1<<20, &w.fault)
	client.marks = true
	c := &lifeClient{chaosClient: client, others: []string{client.repo}, undelete: func(reference string) (string, error) {
		out, status := w.tool(0, "undelete", "--json", reference)
		if status != 0 {
			return "", fmt.Errorf("undelete: status %d: %s", status, out)
		}
		return out, nil
	}}
	c.shared = []blobSource{c.newBlob(100 << 10), c.newBlob(1000)}
	// work runs the client for at least the duration d, and continues until every kind of operation
	// has succeeded.
	work := func(d time.Duration) {
		t.Helper()
		c.tally = make(tally)
		for began := time.Now(); ; {
			stop := make(chan struct{})
			time.AfterFunc(d, func() { close(stop) })
			require.NoError(t, c.run(stop))
			missing := slices.DeleteFunc([]string{"push", "tag", "delete", "undelete", "pull"}, func(what string) bool {
				return c.tally[what] != nil && c.tally[what].ok > 0
			})
			if len(missing) == 0 {
				return
			}
			require.Less(t, time.Since(began), goneTime, "not once done: %v", missing)
		}
	}
	work(time.Second)
	victim := w.registries[2]
	victim.kill()
	work(outageDuration)

	a := newArena(w.addresses(), w.tool, "ci/app", 1)
	require.NoError(t, a.prepare())
	release := &contest{tag: immutablePrefix + "1"}
	nightly := []*contest{{tag: "nightly-1"}, {tag: "nightly-2"}}
	require.Equal(t, done, a.patient(0).push(release, request{}, a.newImage()))
	require.Equal(t, refused, a.patient(0).push(release, request{registry: 1}, a.newImage()))
	for _, tag := range nightly {
		require.Equal(t, done, a.patient(0).push(tag, request{}, a.newImage()))
	}
	w.mustTool("garbage-collect")
	w.mustTool("export", filepath.Join(t.TempDir(), "images"))

	needed := make(map[string]bool)
	require.NoError(t, c.decide())
	c.needed(needed)
	require.NotEmpty(t, needed)
	requireFreed := func(machines ...*machine) {
		t.Helper()
		for _, m := range machines {
			for began := time.Now(); ; time.Sleep(time.Second) {
				left, err := marksOf("unix:"+filepath.Join(m.data, "node.sock"), 1)
				maps.DeleteFunc(left, func(mark, _ string) bool { return needed[mark] })
				if err == nil && len(left) == 0 {
					break
				}
				require.Less(t, time.Since(began), goneTime, "%s still has unreferenced data: %v, %v", m.name, left, err)
			}
		}
	}
	requireFreed(w.registries[:2]...)

	w.start(victim)
	w.awaitComplete()
	requireFreed(w.registries[:]...)
	for i, m := range w.registries {
		require.NoError(t, (&lifeClient{chaosClient: c.on(m.process)}).verifyAll(), m.name)
		body := m.api(t).Expect(http.StatusOK, http.MethodGet, "/v2/ci/app/tags/list", nil).Text()
		var list struct{ Tags []string }
		require.NoError(t, json.Unmarshal([]byte(body), &list))
		slices.Sort(list.Tags)
		require.Equal(t, []string{"nightly-2", release.tag}, list.Tags, m.name)
		require.Equal(t, refused, a.patient(0).push(release, request{registry: i}, a.newImage()), "%s has another release", m.name)
	}
}
