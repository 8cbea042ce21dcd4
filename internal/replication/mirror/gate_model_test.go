package mirror_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Whatever upstream publishes, the nodes of two platforms get only signed and clean images. A node
// gets one whenever its last image passes, and finally gets the newest.
func TestGateModel(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed ", 0, 6, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			w := &gateWorld{gated: newGated(t, "upstream.example/**"), isSigned: map[digest.Digest]bool{}, isClean: map[digest.Digest]bool{}}
			if seed%2 == 1 {
				w.options.Delay = 2 * time.Minute
				w.restart(t)
			}
			random := rand.New(rand.NewPCG(seed, 0))
			w.newest = w.release()
			for range 40 {
				w.step(t, random)
				w.pullAfter(t, time.Duration(1+random.IntN(120))*time.Second)
			}
			w.origin.setFault(nil)
			w.newest = w.release()
			for i := range 6 {
				w.pullAfter(t, 3*time.Minute)
				if i == 2 {
					w.signNewest()
				}
				w.scanNewest(func() bool { return false })
			}
			for i, platform := range w.newest.Children {
				require.Equal(t, platform.Digest, w.served[i], "the newest image never arrives: %v", w.steps)
			}
		})
	})
}

type gateWorld struct {
	*gated
	newest            registrytest.Manifest
	isSigned, isClean map[digest.Digest]bool // by platform; isClean lacks the unscanned ones
	served            [2]digest.Digest       // the last image of each node
	steps             []string
}

func (w *gateWorld) step(t *testing.T, random *rand.Rand) {
	steps := []string{"release", "sign", "sign", "scan", "scan", "rescan", "outage", "restart", "wait"}
	step := steps[random.IntN(len(steps))]
	w.steps = append(w.steps, step)
	w.origin.setFault(nil)
	switch step {
	case "release":
		w.newest = w.release()
	case "sign":
		w.signNewest()
	case "scan":
		w.scanNewest(func() bool { return random.IntN(4) == 0 })
	case "rescan": // A vulnerability of the running images is published or withdrawn.
		isVulnerable := random.IntN(2) == 0
		for _, d := range w.served {
			w.record(d, isVulnerable)
		}
	case "outage":
		w.origin.setFault(dropsConnection)
	case "restart":
		w.restart(t)
	}
}

func (w *gateWorld) signNewest() {
	w.sign(w.newest)
	for _, platform := range w.newest.Children {
		w.isSigned[platform.Digest] = true
	}
}

func (w *gateWorld) scanNewest(isVulnerable func() bool) {
	for _, platform := range w.newest.Children {
		if _, isScanned := w.isClean[platform.Digest]; !isScanned {
			w.record(platform.Digest, isVulnerable())
		}
	}
}

func (w *gateWorld) record(d digest.Digest, isVulnerable bool) {
	if w.scan(d, isVulnerable) {
		w.isClean[d] = !isVulnerable
	}
}

func (w *gateWorld) pullAfter(t *testing.T, pause time.Duration) {
	time.Sleep(pause)
	for i, last := range w.served {
		d, status := w.tryPull(i)
		if d == "" {
			require.False(t, w.isClean[last], "a node has an outage with status %d: %v", status, w.steps)
			continue
		}
		require.True(t, w.isSigned[d], "an unsigned image was served: %v", w.steps)
		require.True(t, w.isClean[d], "an image without a clean scan was served: %v", w.steps)
		w.served[i] = d
	}
}
