//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// diskRounds is the default number of faults in TestDiskThatFails. E2E_DISK=200 selects a long run,
// and -seed another seed.
const diskRounds = 4

// roundsOfADisk is the number of rounds after which the test starts with an empty directory,
// because each round pulls everything.
const roundsOfADisk = 8

// Clients push, pull, tag, and delete while the registry's disk has one of the faults in
// diskFaults. The registry must not exit. Then the disk recovers, or the registry is stopped,
// killed, or loses power together with the disk. All acknowledged data must be served again. If the
// registry was not restarted, that must happen immediately. After its next start, the registry must
// accept changes.
func TestDiskThatFails(t *testing.T) {
	t.Parallel()
	rounds := uint64(diskRounds)
	if s := os.Getenv("E2E_DISK"); s != "" {
		var err error
		rounds, err = strconv.ParseUint(s, 10, 64)
		require.NoError(t, err, "E2E_DISK")
	}
	seed := seedtest.First(1)
	t.Logf("to repeat this run: E2E_DISK=%d and -seed=%d", rounds, seed)
	total := make(tally)
	var clients []*chaosClient
	var dir string
	for i := range rounds {
		if i%roundsOfADisk == 0 {
			dir, clients = t.TempDir(), nil
		}
		r := diskRound{rng: rand.New(rand.NewPCG(seed, i)), seed: seed + i, dir: dir, fault: diskFaults[i%uint64(len(diskFaults))]}
		r.ending = []string{"healed", "stopped", "killed", "without power"}[(i+i/uint64(len(diskFaults)))%4]
		if !t.Run(fmt.Sprintf("%d %s, %s", i, r.fault.name, r.ending), func(t *testing.T) { clients = r.run(t, clients) }) {
			return
		}
	}
	for _, c := range clients {
		for what, o := range c.tally {
			total.count(what, o.ok, o.refused)
		}
	}
	for what, o := range total {
		t.Logf("%-60s %v", what, *o)
	}
}

type diskRound struct {
	rng    *rand.Rand
	seed   uint64
	dir    string
	fault  diskFault
	ending string
}

// run executes one round, and returns the clients with their expected state.
func (r *diskRound) run(t *testing.T, clients []*chaosClient) []*chaosClient {
	disk := mountFaulty(t, r.dir)
	p := serve(t, "--data", filepath.Join(disk.mount, "data"))
	const bytesPerSecond = 8 << 20
	var broken atomic.Pointer[string]
	broken.Store(&r.fault.name)
	for i := range 2 {
		if len(clients) == i {
			clients = append(clients, newChaosClient(i, r.seed, nil, bytesPerSecond, &broken))
		}
		clients[i] = clients[i].on(p)
		clients[i].fault, clients[i].begun, clients[i].sent = &broken, time.Now(), 0
	}
	stop, done := make(chan struct{}), make(chan error, len(clients))
	for _, c := range clients {
		go func() { done <- c.run(stop) }()
	}
	time.Sleep(time.Duration(200+r.rng.IntN(500)) * time.Millisecond)
	if r.fault.Ops != "" {
		disk.fail(r.fault)
	}
	time.Sleep(time.Duration(500+r.rng.IntN(1500)) * time.Millisecond)
	select {
	case err := <-p.done:
		t.Fatalf("the registry has ended: %v\n%s", err, p.output())
	default:
	}
	switch r.ending {
	case "healed":
		disk.heal()
		r.wait(t, p, stop, done, len(clients))
		r.verify(t, clients)
		_ = p.end() // exits with status 1 after a failed sync, because data may be lost
	case "stopped":
		p.end()
		r.wait(t, p, stop, done, len(clients))
	default:
		p.kill()
		r.wait(t, p, stop, done, len(clients))
	}
	require.NotContains(t, p.output(), "goroutine ", "a panic")
	if r.ending == "without power" {
		disk.losePower(r.seed)
	} else {
		disk.unmount()
	}

	disk = mountFaulty(t, r.dir)
	p = serve(t, "--data", filepath.Join(disk.mount, "data"))
	for i := range clients {
		clients[i] = clients[i].on(p)
	}
	r.verify(t, clients)
	fresh := mustPushBlob(t, p, "fresh", content(9, 300_000))
	requireBlob(t, p, "fresh", fresh, 300_000)
	p.stop()
	disk.unmount()
	return clients
}

// wait stops the clients, and requires their requests to finish in time.
func (r *diskRound) wait(t *testing.T, p *process, stop chan struct{}, done chan error, n int) {
	t.Helper()
	close(stop)
	for range n {
		select {
		case err := <-done:
			require.NoError(t, err)
		case <-time.After(time.Minute):
			t.Fatalf("a request hangs:\n%s", p.stacks())
		}
	}
}

// verify requires that everything acknowledged is served again.
func (r *diskRound) verify(t *testing.T, clients []*chaosClient) {
	t.Helper()
	deadline := time.Now().Add(startTimeout)
	for _, c := range clients {
		for {
			err := c.verify()
			if err == nil {
				break
			}
			require.True(t, time.Now().Before(deadline), "%v", err)
			require.NotErrorIs(t, err, errLost)
			time.Sleep(100 * time.Millisecond)
		}
	}
}
