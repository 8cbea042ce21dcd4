//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A standalone registry grows to three members while clients push and pull, and one member then
// rejoins. E2E_GROWTH sets the size of the registry in MiB. The test logs the longest pause that
// each client saw.
func TestGrowAndRejoinWithData(t *testing.T) {
	const largestLayer, missed = 256 << 20, 5 << 20
	size := mebibytes(t, "E2E_GROWTH", 24)
	r := newRunbook(t)
	r.timeout += time.Duration(size>>20) * 100 * time.Millisecond
	for _, name := range threeHosts {
		r.host(name) // the clients read r.hosts concurrently
	}
	r.run("reg1", "elliptics-registry serve")
	require.NoError(t, r.host("reg1").await())
	reg1 := &process{addr: r.host("reg1").listen}
	layers := map[string]int64{}
	pushLayer := func(size int64) {
		digest := mustPushBlob(t, reg1, "large", content(byte(len(layers)), size))
		layers[digest] = size
	}
	for left := size; left > 0; left -= largestLayer {
		pushLayer(min(left, largestLayer))
	}
	require.NoError(t, r.push("reg1", "standalone"))

	pushes, pulled := 0, r.images["standalone"]
	stopPushes := startSteadyClient(t, func() error {
		pushes++
		return r.push("reg1", fmt.Sprint("growing-", pushes))
	})
	stopPulls := startSteadyClient(t, func() error {
		got, _, err := pullBlob(reg1, "app", pulled)
		if err == nil && got != pulled {
			t.Errorf("a pull of %s returned %s", pulled, got)
		}
		return err
	})
	began := time.Now()
	r.follow("Grow from one machine")
	r.awaitAction("reg1", "none", len(threeHosts))
	t.Logf("%d MiB grew to three members in %v", size>>20, time.Since(began).Round(time.Second))
	t.Logf("longest pause of pushes: %v; of pulls: %v", stopPushes(), stopPulls())
	r.requireHealthy(threeHosts...)
	for _, name := range threeHosts[1:] {
		require.GreaterOrEqual(t, r.backfilled(name), size, name)
	}

	r.run("reg2", "elliptics-registry cluster status --wait-to-stop reg2")
	r.stop("reg2")
	pushLayer(missed)
	require.Contains(t, r.run("reg2", "elliptics-registry cluster rejoin --accept-loss"), "will rejoin")
	began = time.Now()
	r.run("reg2", "systemctl restart elliptics-registry")
	r.awaitAction("reg2", "none", len(threeHosts))
	fetched := r.backfilled("reg2")
	t.Logf("the rejoin took %v, and fetched %d bytes for a missed layer of %d", time.Since(began).Round(time.Second), fetched, missed)
	require.InDelta(t, missed, fetched, 4<<10, "only the missed layer and the headers of its chunks are transferred")
	r.requireHealthy(threeHosts...)
	for digest, size := range layers {
		requireBlob(t, r.host("reg2").process, "large", digest, size)
	}
}

// backfilled returns the bytes of chunks that a host's registry has fetched since it started.
func (r *runbook) backfilled(host string) int64 {
	r.t.Helper()
	var status struct {
		Machines []struct {
			Name            string
			BackfilledBytes int64
		}
	}
	require.NoError(r.t, json.Unmarshal([]byte(r.run(host, "elliptics-registry cluster status --json")), &status))
	for _, m := range status.Machines {
		if m.Name == r.host(host).peerAddress {
			return m.BackfilledBytes
		}
	}
	r.t.Fatalf("the status does not list %s", host)
	return 0
}

// startSteadyClient repeats an operation in the background. The returned function waits for one
// more success, and returns the longest time between two successes.
func startSteadyClient(t *testing.T, operation func() error) (stop func() time.Duration) {
	const interval = 50 * time.Millisecond
	var longest time.Duration
	var client sync.WaitGroup
	stopping := make(chan struct{})
	client.Go(func() {
		for succeeded := time.Now(); t.Context().Err() == nil; time.Sleep(interval) {
			if err := operation(); err != nil {
				if time.Since(succeeded) > 2*startTimeout {
					t.Errorf("the registry does not serve a client again: %v", err)
					return
				}
				continue
			}
			longest, succeeded = max(longest, time.Since(succeeded)), time.Now()
			select {
			case <-stopping:
				return
			default:
			}
		}
	})
	t.Cleanup(client.Wait)
	return func() time.Duration {
		close(stopping)
		client.Wait()
		return longest.Round(time.Millisecond)
	}
}
