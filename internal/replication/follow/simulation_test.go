package follow_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// simulation changes a source at random while a follower replicates it. The simulation cuts
// connections, kills the processes of both sides between any two writes, delivers a killed source's
// last write late, starts the source on an empty disk, and pauses a follower while another follower
// takes over. It checks every write of a local tag. A second phase checks the status; see
// operation.
//
// The seed determines the steps, but not the interleaving of the follower's goroutines.
type simulation struct {
	t             *testing.T
	random        *rand.Rand
	source, local *site
	observer      *images.Store // reads the source's disk
	images        map[string][]*images.Manifest
	late          []func() error   // pending writes of killed source processes
	sourceWrites  atomic.Int64     // the number of writes left until the source is killed
	link          middleware       // between the follower and the source; may inject a bug on purpose
	deltas        *simulatedDeltas // nil if deltas are off

	mu         sync.Mutex
	history    map[string][]digest.Digest // the states of each source tag; "" while it is absent
	position   map[string]int             // the index in history that the local tag has reached
	violations []string
}

var simulatedRepositories = []string{"a", "b/c"}

func newSimulation(t *testing.T, seed uint64, plain bool) *simulation {
	c := new(clock)
	s := &simulation{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), source: newSite(t, c, plain), local: newSite(t, c, false),
		images: make(map[string][]*images.Manifest), history: make(map[string][]digest.Digest), position: make(map[string]int),
		link: func(w http.ResponseWriter, r *http.Request, registry http.Handler) { registry.ServeHTTP(w, r) },
	}
	s.observer = c.open(t, s.source.disk)
	s.startSource()
	for _, name := range simulatedRepositories {
		s.source.push(name, "anchor") // an emptied repository would look as if it had vanished
	}
	return s
}

func readTag(store *images.Store, name string) digest.Digest {
	repository, tag, _ := strings.Cut(name, ":")
	t, _ := store.Tag(context.Background(), repository, tag)
	return t.Digest
}

func (s *simulation) startSource() {
	s.sourceWrites.Store(1 << 60)
	s.source.restart(interceptedDisk{s.source.disk, func(key string, apply func() error) error {
		recorded := func() error {
			s.mu.Lock()
			defer s.mu.Unlock()
			err := apply()
			if name, ok := tagOf(key); ok {
				if s.history[name] == nil {
					s.history[name] = []digest.Digest{""}
				}
				s.history[name] = append(s.history[name], readTag(s.observer, name))
			}
			return err
		}
		left := s.sourceWrites.Add(-1)
		if left >= 0 {
			return recorded()
		}
		if left == -1 {
			s.late = append(s.late, recorded)
		}
		return imagestest.ErrDown
	}}, api.Options{Deltas: s.deltas != nil})
}

// useDeltas must be called before run.
func (s *simulation) useDeltas(seed uint64) {
	s.deltas = new(simulatedDeltas)
	s.link = s.deltas.link(seed)
	s.startSource()
}

// push pushes a new image without a tag.
func (s *simulation) push(repository string) *images.Manifest {
	if s.deltas != nil {
		return s.deltas.push(s.source, repository)
	}
	return s.source.push(repository)
}

// changeSource makes one random change, during which the source may be killed.
func (s *simulation) changeSource() {
	ctx := s.t.Context()
	repository, tag := simulatedRepositories[s.random.IntN(2)], fmt.Sprint("v", s.random.IntN(3))
	known, action := s.images[repository], s.random.IntN(10)
	var m *images.Manifest
	switch {
	case action < 3 || len(known) == 0:
		m = s.push(repository)
	case action < 5:
		// Set the tag last. A running pass could otherwise copy the index before its signature
		// exists, which checkComplete would report as a violation.
		m = imagestest.PutIndex(s.t, s.source.Store, repository, "", s.push(repository), s.source.push(repository))
		imagestest.Attach(s.t, s.source.Store, repository, m, "signature")
		imagestest.Put(s.t, s.source.Store, repository, m.Content, "anchor")
	default:
		m = known[len(known)-1-s.random.IntN(min(3, len(known)))]
	}
	if !slices.Contains(known, m) {
		s.images[repository] = append(known, m)
	}
	if s.random.IntN(4) == 0 {
		s.sourceWrites.Store(s.random.Int64N(8))
		defer s.startSource()
	}
	switch {
	case action == 8:
		_ = imagestest.DeleteTag(ctx, s.source, repository, tag, "")
	case action == 9 && m.Digest != readTag(s.observer, repository+":anchor"):
		_ = imagestest.DeleteManifest(ctx, s.source, repository, m.Digest, "")
	default:
		_, _ = s.source.PutManifest(ctx, repository, images.PutManifest{Content: m.Content, Tags: []string{tag}})
	}
}

func (s *simulation) deliverLateWrites() {
	for _, apply := range s.late {
		_ = apply()
	}
	s.late = nil
}

// process is a follower that can be killed.
type process struct {
	*follow.Follower
	ctx    context.Context //nolint:containedctx // It ends when the process is killed.
	writes atomic.Int64    // the number of writes left until the process is killed
}

func (s *simulation) startFollower() *process {
	ctx, kill := context.WithCancel(s.t.Context())
	s.t.Cleanup(kill)
	p := &process{ctx: ctx}
	p.writes.Store(1 << 60)
	store := s.local.clock.open(s.t, interceptedDisk{s.local.disk, func(key string, apply func() error) error {
		if p.writes.Add(-1) < 0 {
			kill()
			return imagestest.ErrDown
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		err := apply()
		if name, ok := tagOf(key); ok {
			s.checkTag(name)
		}
		return err
	}})
	p.Follower = newFollower(s.t, store, s.source, func(o *follow.Options) {
		o.MaxChanged = 100
		o.Deltas = s.deltas != nil
	})
	return p
}

// checkTag checks that a local tag goes through a subsequence of the source's states, and points to
// a complete image. s.mu must be held.
func (s *simulation) checkTag(name string) {
	d := readTag(s.local.Store, name)
	if ahead := slices.Index(s.history[name][s.position[name]:], d); ahead < 0 {
		s.violations = append(s.violations, fmt.Sprintf("%s moved backward to %q", name, d))
	} else {
		s.position[name] += ahead
	}
	if repository, _, _ := strings.Cut(name, ":"); d != "" {
		if err := s.checkComplete(repository, d); err != nil {
			s.violations = append(s.violations, fmt.Sprintf("%s is incomplete: %v", name, err))
		}
	}
}

func (s *simulation) checkComplete(repository string, d digest.Digest) error {
	ctx := context.Background()
	m, err := s.local.Manifest(ctx, repository, d)
	if err != nil {
		return err
	}
	_, references, err := s.local.References(m.Content, m.MediaType)
	for _, r := range references {
		if r.Manifest {
			err = errors.Join(err, s.checkComplete(repository, r.Digest))
		} else if _, missing := s.local.Blob(ctx, repository, r.Digest); missing != nil {
			err = missing
		}
	}
	referrers, _, listed := s.observer.Referrers(ctx, repository, d, "", "", 10)
	for _, r := range referrers {
		err = errors.Join(err, s.checkComplete(repository, r.Digest))
	}
	return errors.Join(err, listed)
}

// passUntil runs a pass, and calls the given function when the source has prepared its nth
// response. The other requests wait meanwhile.
func (s *simulation) passUntil(p *process, n int64, event func()) {
	var requests atomic.Int64
	reached, resume, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	s.source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		response := httptest.NewRecorder()
		s.link(response, r, registry)
		if i := requests.Add(1); i >= n {
			if i == n {
				close(reached)
			}
			<-resume
		}
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = w.Write(response.Body.Bytes())
	})
	go func() { defer close(done); p.Pass(p.ctx) }()
	select {
	case <-reached:
		s.source.intercept(s.link)
		event()
	case <-done:
	}
	close(resume)
	<-done
}

// passWithCutLink runs a pass in which the nth response breaks halfway, and later responses fail
// too.
func (s *simulation) passWithCutLink(p *process, n, length int64) {
	var requests atomic.Int64
	s.source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		i := requests.Add(1)
		if i < n || i >= n+length {
			s.link(w, r, registry)
			return
		}
		response := httptest.NewRecorder()
		if s.link(response, r, registry); i == n && response.Body.Len() > 0 {
			maps.Copy(w.Header(), response.Header())
			w.WriteHeader(response.Code)
			_, _ = w.Write(response.Body.Bytes()[:response.Body.Len()/2])
			_ = http.NewResponseController(w).Flush()
		}
		panic(http.ErrAbortHandler)
	})
	p.Pass(p.ctx)
}

// run runs the simulation, and returns the violations of the invariants.
func (s *simulation) run() []string {
	p := s.startFollower()
	for range 30 {
		for range s.random.IntN(3) {
			s.changeSource()
		}
		s.source.intercept(s.link)
		switch n := 1 + s.random.Int64N(12); s.random.IntN(7) {
		case 0:
			p.writes.Store(s.random.Int64N(30))
			p.Pass(p.ctx)
			p = s.startFollower()
		case 1:
			s.passWithCutLink(p, n, 1+s.random.Int64N(20))
		case 2:
			s.passUntil(p, n, s.changeSource)
		case 3:
			other := s.startFollower()
			s.passUntil(p, n, func() {
				for range 3 {
					s.changeSource()
					other.Pass(other.ctx)
				}
			})
		case 4:
			p.Pass(p.ctx)
			s.deliverLateWrites()
		case 5:
			s.source.restart(imagestest.NewMemStore(1), api.Options{})
			p.Pass(p.ctx)
			s.startSource()
		default:
			p.Pass(p.ctx)
		}
		s.confirmRollbacks()
		s.local.clock.advance(time.Minute)
	}
	s.converge(p)
	return s.violations
}

// confirmRollbacks confirms the pending changes if the source lacks the extension endpoints. It
// reports whether it confirmed any changes.
func (s *simulation) confirmRollbacks() bool { return s.source.plain && len(s.local.confirm()) > 0 }

// converge checks that every tag arrives within recheckWindow. It also checks that the daily
// comparison (see overdueAfter) finds the tags that a killed source has deleted but left in its
// lists.
func (s *simulation) converge(p *process) {
	s.source.intercept(s.link)
	p.Pass(p.ctx)
	s.deliverLateWrites()
	s.local.clock.advance(70 * time.Minute)
	if p.Pass(p.ctx); s.confirmRollbacks() {
		p.Pass(p.ctx)
	}
	want, got := s.source.tags(), s.local.tags()
	for name, d := range want {
		// A late write can leave the source with a tag whose manifest it has deleted.
		repository, _, _ := strings.Cut(name, ":")
		if _, err := s.source.Manifest(p.ctx, repository, d); got[name] != d && !errors.Is(err, images.ErrManifestUnknown) {
			s.violations = append(s.violations, name+" did not converge")
		}
	}
	s.local.clock.advance(25 * time.Hour)
	status := p.Pass(p.ctx)
	for name := range s.local.tags() {
		repository, tag, _ := strings.Cut(name, ":")
		dangling := s.source.plain && slices.Contains(imagestest.TagsOf(s.t, s.source.Store, repository), tag)
		if want[name] == "" && !dangling {
			s.violations = append(s.violations, fmt.Sprint(name, " was not deleted: ", told(status)))
		}
	}
}

func TestSimulation(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	runs := longtest.Seeds(12)
	if testing.Short() {
		runs = min(runs, 3)
	}
	seedtest.Run(t, "seed ", 1, runs, func(t *testing.T, seed uint64) {
		// Parallel subtests would keep their stores in memory until all seeds have finished.
		s := newSimulation(t, seed, seed%3 == 0)
		if seed%6 == 2 {
			s.useDeltas(seed)
		}
		require.Empty(t, s.run())
		if s.deltas != nil {
			require.NotZero(t, s.deltas.requests.Load())
		}
		require.Empty(t, s.operate(operationBug{}))
	})
}

// rewrite returns a middleware that replaces text in the responses for some paths.
func rewrite(path, pattern, replacement string) middleware {
	return func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if !strings.Contains(r.URL.Path, path) {
			registry.ServeHTTP(w, r)
			return
		}
		response := httptest.NewRecorder()
		registry.ServeHTTP(response, r)
		w.Header().Set("Content-Type", response.Header().Get("Content-Type"))
		w.WriteHeader(response.Code)
		_, _ = w.Write(regexp.MustCompile(pattern).ReplaceAll(response.Body.Bytes(), []byte(replacement)))
	}
}

// withStaleTags returns a middleware that answers every third lookup of a tag with the first
// response that was ever given for that tag.
func withStaleTags() middleware {
	var first sync.Map
	var lookups atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if r.Method != http.MethodHead || !strings.Contains(r.URL.Path, "/manifests/") {
			registry.ServeHTTP(w, r)
			return
		}
		response := httptest.NewRecorder()
		registry.ServeHTTP(response, r)
		if old, _ := first.LoadOrStore(r.URL.Path, response); lookups.Add(1)%3 == 0 {
			response = old.(*httptest.ResponseRecorder)
		}
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
	}
}

func TestSimulationFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for name, bug := range map[string]struct {
		plain bool
		link  func() middleware
		found string
	}{
		"stale reads":         {true, withStaleTags, "moved backward"},
		"forgotten referrers": {true, func() middleware { return rewrite("/referrers/", `"manifests":\[.*\]`, `"manifests":[]`) }, "is incomplete"},
		"constant fingerprint": {false, func() middleware {
			return rewrite("/summary", `"fingerprint":"\w+","age":\d+`, `"fingerprint":"0","age":9999`)
		}, "did not converge"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(50) {
				s := newSimulation(t, seed, bug.plain)
				s.link = bug.link()
				if strings.Contains(fmt.Sprint(s.run()), bug.found) {
					return
				}
			}
			t.Fatal("the simulation does not find the bug")
		})
	}
}
