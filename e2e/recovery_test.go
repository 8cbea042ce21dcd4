//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// recoveryCycles returns how often a test destroys the disk. E2E_RECOVERY overrides the default.
func recoveryCycles(t *testing.T) int {
	text := os.Getenv("E2E_RECOVERY")
	if text == "" {
		return 3
	}
	n, err := strconv.Atoi(text)
	require.NoError(t, err, "E2E_RECOVERY")
	return n
}

// recoveryBed is a single server or a cluster whose disks keep getting lost.
type recoveryBed struct {
	*bucketBed
	// safe holds the images that every later recovery must have.
	safe   []taggedImage
	pushed atomic.Int64 // makes the tags unique
}

func newRecoveringServer(t *testing.T, s *s3Server) *recoveryBed {
	m := &machine{name: "server", listen: "127.0.0.1:" + freePort(t), data: filepath.Join(t.TempDir(), "data")}
	m.args = []string{"serve", "--listen", m.listen, "--config", writeConfig(t, "embedded: "+m.data)}
	w := newTestbed(t, "elliptics-registry", 0)
	w.registries[0] = m
	b := newRecoveryBed(w, s, m)
	b.env = append(b.env, "REGISTRY_BUCKET_RESTORE=true") // Unlike --restore, the key allows the first start.
	return b
}

func newRecoveryBed(w *testbed, s *s3Server, machines ...*machine) *recoveryBed {
	b := &recoveryBed{bucketBed: &bucketBed{w, s, machines}}
	b.env = s.env(s.writer)
	b.setBucket(bucketURL, "")
	return b
}

// skipRollCall saves the time for which a recovery would wait for an answer from a killed registry.
func (b *recoveryBed) skipRollCall() { b.env = append(b.env, "REGISTRY_BUCKET_ASKOWNER=false") }

func addRestoreFlag(machines ...*machine) {
	for _, m := range machines {
		m.args = slices.Insert(m.args, 1, "--restore")
	}
}

// wipe kills all machines, and destroys their disks.
func (b *recoveryBed) wipe() {
	for _, m := range b.machines {
		m.kill()
	}
	for _, m := range b.machines {
		require.NoError(b.t, os.RemoveAll(m.data))
	}
}

// manifestStatus returns the status of a request for an image's tag, or 0 without a response.
func (i taggedImage) manifestStatus(addr string) int {
	client := registrytest.New(nil, "").Via(&http.Client{Timeout: time.Minute})
	return client.Status(http.MethodHead, i.manifestURL(addr), "Accept", manifestType)
}

// watch keeps asking every machine for safe images, until the returned function is called. A
// machine may be down or unavailable, but must not deny that an image exists.
func (b *recoveryBed) watch() (stop func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	safe := slices.Clone(b.safe)
	var clients sync.WaitGroup
	for _, m := range b.machines {
		clients.Go(func() {
			for ; ctx.Err() == nil && len(safe) > 0; time.Sleep(5 * time.Millisecond) {
				i := safe[rand.IntN(len(safe))]
				status := i.manifestStatus(m.listen)
				if !assert.Contains(b.t, []int{0, http.StatusOK, http.StatusServiceUnavailable}, status, "%s:%s", i.repository, i.tag) {
					return
				}
			}
		})
	}
	stop = func() {
		cancel()
		clients.Wait()
	}
	b.t.Cleanup(stop)
	return stop
}

// acknowledgedImage is an image with the time after which its client knew it to be stored.
type acknowledgedImage struct {
	taggedImage
	time time.Time
}

// pushDuring pushes images to all machines while f runs, and returns those that were acknowledged.
// It calls f after the first acknowledgment.
func (b *recoveryBed) pushDuring(f func()) (images []acknowledgedImage) {
	ctx, cancel := context.WithCancel(b.t.Context())
	first, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; time.Sleep(rand.N(300 * time.Millisecond)) {
			n := b.pushed.Add(1)
			i := newTaggedImage(fmt.Sprint("shop/app", n%4), fmt.Sprint("build-", n), 1+rand.Int64N(1<<(10+n%11)))
			if i.push(b.machines[n%int64(len(b.machines))].listen) != nil {
				continue
			}
			images = append(images, acknowledgedImage{i, time.Now()})
			if len(images) == 1 {
				close(first)
			}
		}
	}()
	defer func() {
		cancel()
		<-done
	}()
	select {
	case <-first:
	case <-time.After(commandTimeout):
		b.t.Fatal("no push succeeds")
	}
	f()
	cancel()
	<-done
	return images
}

// keep adds images to the safe ones.
func (b *recoveryBed) keep(images []acknowledgedImage) {
	for _, i := range images {
		b.safe = append(b.safe, i.taggedImage)
	}
}

// requireNewest pulls the safe images that were added last.
func (b *recoveryBed) requireNewest() {
	b.t.Helper()
	for _, m := range b.machines {
		requireImages(b.t, m.process, b.safe[max(0, len(b.safe)-30):]...)
	}
}

// requireClean checks that all blobs return, and that the bucket needs no operator.
func (b *recoveryBed) requireClean() {
	b.t.Helper()
	b.awaitStatus("all blobs have returned", func(s bucketStatus) bool { return !s.Evicts })
	out := b.run("bucket", "sync")
	require.Contains(b.t, out, "in sync")
	require.NotContains(b.t, out, "bucket drop")
	b.s3.link.set(linkState{cut: true})
	defer b.s3.link.set(linkState{})
	for _, m := range b.machines {
		requireImages(b.t, m.process, b.safe...)
	}
	b.run("fsck", "--digests")
}

var (
	s3Request = regexp.MustCompile(`^(GET|HEAD|PUT|POST|DELETE) (/\S*) HTTP/1.1`)
	// catalogRequest matches the requests whose number grows with the images.
	catalogRequest = regexp.MustCompile(`/indexes/|prefix=\S*blobs`)
)

// startCost counts the requests to the bucket up to the claim.
type startCost struct{ catalog, other int }

// startCounted starts the machines.
func (b *recoveryBed) startCounted() startCost {
	var mu sync.Mutex
	var cost startCost
	claimed := false
	b.s3.link.tap.Store(new(func(request []byte) {
		mu.Lock()
		defer mu.Unlock()
		switch m := s3Request.FindSubmatch(request); {
		case m == nil || claimed:
		case catalogRequest.Match(m[2]):
			cost.catalog++
		default:
			cost.other++
			claimed = string(m[1]) == http.MethodPut && strings.Contains(string(m[2]), "/snapshots/")
		}
	}))
	defer b.s3.link.tap.Store(nil)
	b.startAll()
	mu.Lock()
	defer mu.Unlock()
	return cost
}

// A server without a persistent disk loses no push when it is stopped, and its starts do not become
// more expensive.
func TestDiskIsLostAfterEachStop(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		b := newRecoveringServer(t, s)
		b.startAll()
		var first startCost
		for cycle := range recoveryCycles(t) {
			b.keep(b.pushDuring(func() {
				time.Sleep(rand.N(time.Second))
				b.server().stop()
			}))
			b.wipe()
			stopWatching := b.watch()
			cost := b.startCounted()
			stopWatching()
			b.requireNewest()
			b.log("start %d: %d images, %d requests for the catalog, %d other requests", cycle+1, len(b.safe), cost.catalog, cost.other)
			if cycle == 0 {
				first = cost
			}
			require.LessOrEqual(t, cost.other, first.other)
			require.LessOrEqual(t, cost.catalog, first.catalog+5+len(b.safe)/20)
		}
		b.requireClean()
	})
}

// synced returns the time up to which the status promises a recovery.
func (b *recoveryBed) synced() time.Time {
	var status struct{ Synced time.Time }
	out, _ := b.tool(0, "bucket", "status", "--json")
	require.NoError(b.t, json.NewDecoder(strings.NewReader(out)).Decode(&status), out)
	return status.Synced
}

// loadLine is what a registry logs when it begins to recover.
const loadLine = "recovers from its bucket"

// beginLoad starts the server, and waits until it either recovers or serves.
func (b *recoveryBed) beginLoad() {
	b.begin(b.machines[0])
	require.Eventually(b.t, func() bool {
		out := b.server().output()
		return strings.Contains(out, loadLine) || registryLine.MatchString(out)
	}, startTimeout, time.Millisecond)
}

// A server is killed at random times, also while it recovers. Every push that its status has
// covered returns. A later push may be lost, but never in part.
func TestDiskIsLostAfterEachKill(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		b := newRecoveringServer(t, s)
		b.skipRollCall()
		s.link.set(linkState{delay: 2 * time.Millisecond})
		b.startAll()
		b.keep(b.pushDuring(func() {}))
		b.run("bucket", "sync")
		loadTime := 100 * time.Millisecond
		var covered, survived, lost, interrupted int
		for range recoveryCycles(t) {
			var synced time.Time
			pushed := b.pushDuring(func() {
				for began := time.Now(); rand.IntN(20) > 0 && b.synced().Before(began); {
					time.Sleep(250 * time.Millisecond)
				}
				time.Sleep(rand.N(time.Second))
				synced = b.synced()
				b.wipe()
			})
			firstAtRisk, _ := slices.BinarySearchFunc(pushed, synced, func(i acknowledgedImage, t time.Time) int { return i.time.Compare(t) })
			b.keep(pushed[:firstAtRisk])
			covered += firstAtRisk

			stopWatching := b.watch()
			for range 1 + rand.IntN(2) {
				b.beginLoad()
				time.Sleep(rand.N(loadTime))
				b.server().kill()
				if out := b.server().output(); strings.Contains(out, loadLine) && !strings.Contains(out, "recovered from") {
					interrupted++
				}
				if rand.IntN(2) == 0 {
					b.wipe()
				}
			}
			b.beginLoad()
			began := time.Now()
			b.await(b.machines[0])
			loadTime = max(time.Since(began), loadTime/2)
			stopWatching()
			for _, i := range pushed[firstAtRisk:] {
				if i.manifestStatus(b.server().addr) == http.StatusNotFound {
					lost++
				} else {
					survived++
					b.safe = append(b.safe, i.taggedImage)
				}
			}
			b.requireNewest()
		}
		b.log("the status covered %d pushes; of the later ones, %d returned and %d were lost; %d loads were interrupted", covered, survived, lost, interrupted)
		b.requireClean()
	})
}

func TestClusterRecoversFromLosingAllDisks(t *testing.T) {
	t.Parallel()
	s := startMinIO(t) // TestDiskIsLostAfterEachKill covers both kinds of server.
	w := newFormed(t, "elliptics-registry", 0)
	b := newRecoveryBed(w, s, w.registries[:]...)
	b.skipRollCall()
	b.startAll()
	b.keep(b.pushDuring(func() { time.Sleep(time.Second) }))
	b.run("bucket", "sync")
	b.wipe()

	// Without --restore, one machine refuses, and its advice works on the same directories.
	stopWatching := b.watch()
	for _, m := range b.machines {
		b.begin(m)
	}
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(b.machines, func(m *machine) bool { return strings.Contains(m.output(), "add --restore") })
	}, startTimeout, 20*time.Millisecond)
	for _, m := range b.machines {
		m.kill()
	}
	addRestoreFlag(b.machines...)
	b.startAll()
	stopWatching()
	b.requireNewest()

	// The machines stop together, as when their namespace is deleted.
	b.keep(b.pushDuring(func() {
		time.Sleep(time.Second)
		for _, m := range b.machines {
			require.NoError(t, m.cmd.Process.Signal(syscall.SIGTERM))
		}
		for _, m := range b.machines {
			err := <-m.done
			m.done <- err
			require.NoError(t, err)
		}
	}))
	b.wipe()
	stopWatching = b.watch()
	b.startAll()
	b.requireNewest()

	// A single replaced disk is filled by the other machines.
	replaced := b.machines[1]
	replaced.kill()
	require.NoError(t, os.RemoveAll(replaced.data))
	b.start(replaced)
	b.awaitComplete()
	stopWatching()
	require.NotContains(t, replaced.output(), loadLine)
	b.requireClean()
}
