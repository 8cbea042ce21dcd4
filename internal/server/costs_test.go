package server_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// everydayCosts is the price of each operation for an image of four small blobs. A commit that
// raises a number must say why.
var everydayCosts = map[string]map[string]cost{
	"single": {
		"push":   {reads: 40, writes: 28, syncs: 5, entries: 0, allocations: 8500},
		"pull":   {reads: 10, writes: 0, syncs: 0, entries: 0, allocations: 2200},
		"mount":  {reads: 4, writes: 3, syncs: 1, entries: 0, allocations: 800},
		"tag":    {reads: 12, writes: 5, syncs: 1, entries: 0, allocations: 1400},
		"delete": {reads: 23, writes: 12, syncs: 1, entries: 0, allocations: 2800},
	},
	"cluster": {
		"push":   {reads: 40, writes: 7, syncs: 7, entries: 7, allocations: 15500},
		"pull":   {reads: 10, writes: 0, syncs: 0, entries: 0, allocations: 2800},
		"mount":  {reads: 4, writes: 1, syncs: 1, entries: 1, allocations: 1600},
		"tag":    {reads: 12, writes: 2, syncs: 2, entries: 2, allocations: 2900},
		"delete": {reads: 23, writes: 4, syncs: 4, entries: 4, allocations: 6500},
	},
	"groups": {
		"push":   {reads: 72, writes: 58, syncs: 58, entries: 0, allocations: 11500},
		"pull":   {reads: 20, writes: 0, syncs: 0, entries: 0, allocations: 2900},
		"mount":  {reads: 6, writes: 6, syncs: 6, entries: 0, allocations: 1200},
		"tag":    {reads: 24, writes: 10, syncs: 10, entries: 0, allocations: 2200},
		"delete": {reads: 46, writes: 24, syncs: 24, entries: 0, allocations: 5300},
	},
}

type cost struct {
	// reads and writes are the calls to the storage, summed over the groups. In a cluster, a batch
	// is one write, so only the other deployments count its records.
	reads, writes int
	// syncs are the calls that wait for a disk. Unlike the disk's own syncs, which concurrent
	// writes share, they do not depend on timing.
	syncs   int
	entries int // of the Raft log
	// allocations is an upper bound of about one and a half times the usual number. It covers the
	// whole process, which includes the client and all members or nodes.
	allocations int
}

// everydayOperations run in this order, on a new image in each round.
var everydayOperations = []struct {
	name string
	run  func(c registrytest.Client, tag string, image registrytest.Manifest)
}{
	{"push", func(c registrytest.Client, tag string, image registrytest.Manifest) {
		for _, b := range image.Blobs {
			c.Expect(http.StatusNotFound, "HEAD", "/v2/shop/app/blobs/"+b.Digest.String(), nil)
			upload := c.Expect(http.StatusAccepted, "POST", "/v2/shop/app/blobs/uploads/", nil).Header.Get("Location")
			c.Expect(http.StatusCreated, "PUT", upload+"&digest="+b.Digest.String(), b.Content)
		}
		c.Expect(http.StatusCreated, "PUT", "/v2/shop/app/manifests/"+tag, image.Content, "Content-Type", image.MediaType)
	}},
	{"pull", func(c registrytest.Client, tag string, image registrytest.Manifest) {
		c.Pull("shop/app", tag, image)
	}},
	{"mount", func(c registrytest.Client, _ string, image registrytest.Manifest) {
		c.Expect(http.StatusCreated, "POST", "/v2/shop/other/blobs/uploads/?from=shop/app&mount="+image.Blobs[1].Digest.String(), nil)
	}},
	{"tag", func(c registrytest.Client, tag string, image registrytest.Manifest) {
		c.Expect(http.StatusCreated, "PUT", "/v2/shop/app/manifests/"+tag+"-stable", image.Content, "Content-Type", image.MediaType)
	}},
	{"delete", func(c registrytest.Client, _ string, image registrytest.Manifest) {
		c.Expect(http.StatusAccepted, "DELETE", "/v2/shop/app/manifests/"+image.Digest.String(), nil)
	}},
}

// The test is not parallel, because it counts the allocations of the process.
func TestCostsOfEverydayOperations(t *testing.T) {
	racetest.SkipSequential(t)
	for deployment, storage := range map[string]func(t *testing.T) []string{
		"single":  func(t *testing.T) []string { return []string{"embedded: " + t.TempDir()} },
		"cluster": func(t *testing.T) []string { return memberLines(t, 3) },
		// Every call goes to both of two groups. With three, timing decides how many get a read.
		"groups": func(t *testing.T) []string { return []string{onCluster(ellipticstest.Start(t, 1, 2), 1, 2)} },
	} {
		t.Run(deployment, func(t *testing.T) {
			if deployment != "single" {
				longtest.Skip(t)
			}
			calls := &storageCalls{bySample: make(map[string][]storageCall)}
			costs := measureCosts(t, startTraced(t, storage(t), calls.trace), calls)
			for _, op := range everydayOperations {
				want, got := everydayCosts[deployment][op.name], costs[op.name]
				t.Logf("%s: %+v", op.name, got)
				assert.LessOrEqual(t, got.allocations, want.allocations, "the allocations of %q exceed their bound", op.name)
				got.allocations = want.allocations
				assert.Equal(t, want, got, "the cost of %q has changed: avoid that, or update everydayCosts; the calls in the last round were %v",
					op.name, calls.of(sampleName(op.name, costRounds-1)))
			}
		})
	}
	t.Run("garbage of a small pull", testGarbageOfSmallPull)
}

// startTraced starts a registry for each storage section, and returns the first one. The registries
// have logins, access rules, the audit trail, metrics, and a webhook.
func startTraced(t *testing.T, storage []string, tracer kv.Tracer) *running {
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	more := fmt.Sprintf(accessRules, passwords(t, "alice", "bob")) + fmt.Sprintf("notifications: {endpoints: [{name: hook, url: %q, timeout: 1m}]}", receiver.URL)
	servers := make([]*server.Server, len(storage))
	errs := make([]error, len(storage))
	var starting sync.WaitGroup
	for i, lines := range storage {
		settings := configFile{elliptics: lines, more: more, metrics: true}.load(t)
		starting.Go(func() {
			servers[i], errs[i] = server.NewExtended(t.Context(), settings, server.Extension{Tracer: tracer}, log)
		})
	}
	starting.Wait()
	var registries []*running
	for i, s := range servers {
		if assert.NoError(t, errs[i]) {
			registries = append(registries, runServer(t, s))
		}
	}
	require.Len(t, registries, len(storage))
	r := registries[0]
	awaitResponse(t, r.url+"/readyz", http.StatusOK, "", "the registry is not ready")
	if c := r.Storage().Cluster; c != nil {
		requireSoon(t, func() bool {
			status := c.Store().Member().Status()
			return len(status.Voters) == len(storage) && len(status.Outgoing) == 0
		}, "a member does not vote")
	}
	return r
}

const costRounds = 11

// measureCosts returns the median cost of each operation, and stops the registry. The median omits
// what happens only now and then, such as filling a cache, or a background task's Raft entry.
func measureCosts(t *testing.T, r *running, calls *storageCalls) map[string]cost {
	samples := make(map[string][]cost)
	for round := range costRounds {
		tag := fmt.Sprint("v", round)
		layer := func(name string) registrytest.Blob { return registrytest.Layer(strings.Repeat(tag+name, 300)) }
		image := registrytest.ImageFor("amd64", layer("a"), layer("b"), layer("c"))
		for _, op := range everydayOperations {
			client := clientAs(t, r.url, "alice").With(sampleHeader, sampleName(op.name, round))
			entries, allocations := appliedEntries(r), allocationCount()
			op.run(client, tag, image)
			samples[op.name] = append(samples[op.name], cost{entries: appliedEntries(r) - entries, allocations: allocationCount() - allocations})
		}
	}
	r.stop() // A request can still call the storage after its response.

	costs := make(map[string]cost)
	for name, rounds := range samples {
		for round := range rounds {
			for _, call := range calls.of(sampleName(name, round)) {
				call.addTo(&rounds[round])
			}
		}
		median := func(field func(cost) int) int {
			slices.SortFunc(rounds, func(a, b cost) int { return field(a) - field(b) })
			return field(rounds[len(rounds)/2])
		}
		costs[name] = cost{
			reads:       median(func(c cost) int { return c.reads }),
			writes:      median(func(c cost) int { return c.writes }),
			syncs:       median(func(c cost) int { return c.syncs }),
			entries:     median(func(c cost) int { return c.entries }),
			allocations: median(func(c cost) int { return c.allocations }),
		}
	}
	return costs
}

func appliedEntries(r *running) int {
	if c := r.Storage().Cluster; c != nil {
		return int(c.Store().Member().Status().Applied)
	}
	return 0
}

func allocationCount() int {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.Mallocs)
}

// sampleHeader names the operation and the round to which a request belongs.
const sampleHeader = "Test-Sample"

func sampleName(operation string, round int) string { return fmt.Sprint(operation, "-", round) }

// storageCalls records the calls to the storage that have the context of a request, and so none of
// a background task.
type storageCalls struct {
	mu       sync.Mutex
	bySample map[string][]storageCall
}

// trace is a kv.Tracer.
func (s *storageCalls) trace(ctx context.Context, op string, _ uint32, keyKind string) (context.Context, func(error)) {
	if x := observe.FromContext(ctx); x != nil {
		sample := x.Request.Header.Get(sampleHeader)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.bySample[sample] = append(s.bySample[sample], storageCall{op: op, keyKind: keyKind, sharesSync: kv.DeferralOf(ctx) != nil})
	}
	return ctx, func(error) {}
}

func (s *storageCalls) of(sample string) []storageCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.bySample[sample])
}

type storageCall struct {
	op, keyKind string
	sharesSync  bool
}

func (c storageCall) String() string { return c.op + ":" + c.keyKind }

func (c storageCall) addTo(sum *cost) {
	switch c.op {
	case "settle": // A read barrier, whose number depends on the duration of the request.
	case "read", "lookup":
		sum.reads++
	case "sync":
		sum.syncs++
	default:
		sum.writes++
		if !c.sharesSync {
			sum.syncs++
		}
	}
}
