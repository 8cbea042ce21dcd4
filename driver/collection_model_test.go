//go:build full

package driver_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var (
	chunkedLayer = random(2, 70_000)

	// These are untagged in "app" when a race begins.
	oldImage     = newImage("an old image", chunkedLayer)
	oldSignature = newReferrer("an old signature", oldImage)
	oldPlatform  = newImage("an old platform", layers[1])
	oldIndex     = newIndex("an old index", oldPlatform)
	aliased      = newSHA512Image("an image with an alias", layers[2])

	// These are in "zoo", and must always stay.
	release          = newImage("a release", layers[1])
	releaseSignature = newReferrer("a release's signature", release)

	newOnOldLayer = newImage("a new image on an old layer", chunkedLayer)
	candidates    = []*artifact{
		oldImage, oldImage, oldSignature, oldIndex, aliased, newOnOldLayer, newOnOldLayer,
		newImage("a new image", layers[3]).withForeignLayer(layers[2]),
		newIndex("a new index", oldImage), newIndex("a nested index", oldIndex, newOnOldLayer),
	}
)

// withGarbage returns a site that has the artifacts above.
func withGarbage(t *testing.T, h *host, groups ...uint32) *site {
	s := newSite(t, h, groups...)
	s.serving(func() {
		s.storeAsAlias("app", aliased)
		for _, a := range []*artifact{oldSignature, oldIndex, aliased} {
			require.True(t, s.send(a, a.in("app"), asking), a.name)
		}
		require.True(t, s.send(oldImage, ref{"app", "moved"}, asking))
		require.True(t, s.send(newImage("its successor", layers[1]), ref{"app", "moved"}, asking))
		require.True(t, s.send(release, ref{"zoo", "release"}, asking))
		require.True(t, s.send(releaseSignature, releaseSignature.in("zoo"), asking))
	})
	return s
}

// TestCollectionModel runs pushes, deletions, and collections at once, through Distribution's
// handlers. Processes stall and crash at any request, and the collectors' clocks are wrong. Most
// collections have no grace period, so that only the protocol protects a push.
func TestCollectionModel(t *testing.T) {
	longtest.Skip(t)
	kvtest.UseOneThread(t)
	plain := newHost(t)
	registries := newRegistries(t)
	var beginnings []*site
	synctest.Test(t, func(t *testing.T) {
		for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
			unmarked := withGarbage(t, plain, groups...)
			unmarked.collect(false) // It only stores the confirmation.
			marked := unmarked.clone()
			marked.collect(true)
			orphaned := marked.clone() // The old signature has lost its subject, and is marked.
			orphaned.attempt(deletionOf("app", "manifests", oldImage.digest().String()), crash{})
			_, _, err := orphaned.tryCollect(distgc.Options{DeleteUntagged: true, Grace: 1000 * time.Hour})
			require.NoError(t, err)
			beginnings = append(beginnings, unmarked, marked, marked, orphaned)
		}
	})
	var accepted, refused int
	for seed := range seedtest.Range(t, 1, 30) {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(30 * 24 * time.Hour)
			random := rand.New(rand.NewPCG(seed, 0))
			r := &race{site: pick(random, beginnings).clone(), registries: registries, scheduler: scheduler{random: random}}
			r.t = t
			r.play()
			r.verify()
			for _, c := range r.clients {
				if c.isAccepted {
					accepted++
				} else if !c.hasCrashed {
					refused++
				}
			}
		})
	}
	t.Logf("%d requests accepted, %d refused at their first attempt", accepted, refused)
}

// newRegistries returns the registries that each of three clients can choose from.
func newRegistries(t *testing.T) (registries [][]*host) {
	for range 3 {
		registries = append(registries, []*host{newHost(t), newHostWith(t, hostOptions{cache: true}), newHostWith(t, hostOptions{cache: true, middleware: true})})
	}
	return registries
}

// race is one scenario of the model.
type race struct {
	*site
	scheduler
	registries [][]*host
	clients    []*customer
	story      []string

	hasGrace        bool // all collectors have the default grace period, and a correct clock
	deletesUntagged bool // some collector does
}

// customer pushes an artifact, or deletes a digest from "app".
type customer struct {
	*site
	artifact *artifact
	target   ref
	style    style
	deleted  digest.Digest

	isAccepted, hasCrashed bool
}

func (r *race) tell(format string, args ...any) {
	r.story = append(r.story, fmt.Sprintf(format, args...))
}

func (r *race) require(holds bool, format string, args ...any) {
	r.t.Helper()
	if !holds {
		r.t.Fatalf("%s\n%d groups: %q", fmt.Sprintf(format, args...), len(r.groups.Groups()), r.story)
	}
}

func (r *race) randomCrash(maxWrites int) crash {
	if r.random.IntN(5) > 0 {
		return crash{}
	}
	return crash{before: 1 + r.random.IntN(maxWrites), stored: uint32(r.random.IntN(len(r.groups.Groups()) + 1))}
}

func (r *race) play() {
	r.hasGrace = r.random.IntN(4) == 0
	for i := range 1 + r.random.IntN(2) {
		c := &customer{artifact: pick(r.random, candidates), style: pick(r.random, []style{asking, asking, uploading, mounting, trusting})}
		c.target = ref{"app", fmt.Sprint("v", i)}
		if c.style == mounting {
			c.target.repository = "zoo"
		}
		if r.random.IntN(4) == 0 {
			c.target = c.artifact.in(c.target.repository)
		}
		r.startClient(c, pick(r.random, r.registries[i]), r.randomRegistry())
	}
	if r.random.IntN(4) == 0 {
		c := &customer{deleted: pick(r.random, []digest.Digest{digest.FromBytes(chunkedLayer), oldImage.digest(), oldPlatform.digest()})}
		r.startClient(c, pick(r.random, r.registries[2]), r.randomRegistry())
	}
	for range 1 + r.random.IntN(2) {
		c := collector{runs: 1 + r.random.IntN(3), deletesUntagged: r.random.IntN(4) > 0, emptiesTrash: r.random.IntN(3) > 0, crash: r.randomCrash(60)}
		if !r.hasGrace {
			c.skew = pick(r.random, []time.Duration{0, 0, 48 * time.Hour, -5 * time.Minute})
		}
		r.startCollector(c)
	}
	r.run()
}

// randomRegistry returns a process that may crash, or miss a group.
func (r *race) randomRegistry() *process {
	p := r.newProcess(r.randomCrash(30))
	if groups := r.groups.Groups(); len(groups) > 1 && r.random.IntN(4) == 0 {
		p.unreachable = pick(r.random, groups)
	}
	return p
}

func (c *customer) deletedPath() string {
	if c.deleted == digest.FromBytes(chunkedLayer) {
		return "/v2/app/blobs/" + c.deleted.String()
	}
	return ref{"app", c.deleted.String()}.String()
}

func (c *customer) act() bool {
	if c.artifact == nil {
		return c.request(http.MethodDelete, c.deletedPath(), "", nil).Code == http.StatusAccepted
	}
	return c.send(c.artifact, c.target, c.style)
}

func (r *race) startClient(c *customer, registry *host, p *process) *actor {
	c.site = newSite(r.t, registry)
	c.groups = r.groups
	r.clients = append(r.clients, c)
	if c.artifact == nil {
		r.tell("delete %s", c.deletedPath())
	} else {
		r.tell("push %s as %s, %s", c.artifact.name, c.target, c.style)
	}
	r.tell("its registry: %+v, crash %v, without group %d", registry.options, p.crash, p.unreachable)
	return r.start(p, func(groups kv.Store) {
		d, err := driver.NewOn(groups, driver.Serve)
		if err != nil {
			r.t.Error(err)
			return
		}
		registry.StorageDriver = d
		c.isAccepted = c.act()
		_ = d.Close()
		c.hasCrashed = p.crashed
	})
}

// collector is a process that collects garbage several times.
type collector struct {
	runs                          int
	deletesUntagged, emptiesTrash bool
	skew                          time.Duration
	crash                         crash
}

func (r *race) startCollector(c collector) *actor {
	opt := distgc.Options{DeleteUntagged: c.deletesUntagged}
	if !r.hasGrace {
		opt.Grace = time.Nanosecond
	}
	r.deletesUntagged = r.deletesUntagged || c.deletesUntagged
	r.tell("collect: %+v, grace %t", c, r.hasGrace)
	p := r.newProcess(c.crash)
	return r.start(p, func(groups kv.Store) {
		// Requests take no time, so only the rounding of marks to seconds lets them age.
		records, err := store.New(groups, store.Options{Now: func() time.Time { return time.Now().Add(c.skew + time.Millisecond) }})
		if err != nil {
			r.t.Error(err)
			return
		}
		defer func() { _ = records.Close() }()
		for range c.runs {
			if _, err := distgc.Collect(context.Background(), records, opt); err != nil && !p.crashed {
				r.t.Errorf("a collection has failed: %v", err)
			}
			if c.emptiesTrash {
				_ = emptyTrashNow(records)
			}
		}
	})
}

// mayBeDeleted reports whether a client has tried to delete a part of what c pushes.
func (r *race) mayBeDeleted(c *customer) bool {
	return slices.ContainsFunc(r.clients, func(other *customer) bool { return other.deleted != "" && c.artifact.contains(other.deleted) })
}

func (r *race) verify() {
	time.Sleep(time.Minute)
	r.withStore(crash{}, func(records *store.Records) { require.NoError(r.t, emptyTrashNow(records)) })
	for _, rec := range r.files() { // This also spreads the writes that only a minority has.
		for _, x := range rec.Content.Extents {
			isStored := func(g uint32) bool { return len(r.groups.Keys(g, format.ChunkKey(x.ID, 0))) > 0 }
			r.require(slices.ContainsFunc(r.groups.Groups(), isStored), "the content of %s is lost", rec.Name)
		}
	}
	r.verifyDeletions()
	r.verifyImages()
	r.retry()
	r.verifyImages()
	switch r.random.IntN(4) {
	case 0:
		succeeded, _ := r.attempt(collectionWith(storage.GCOpts{}), crash{})
		r.require(succeeded, "Distribution's collection has failed")
		r.verifyImages()
	case 1:
		r.verifyGarbageLeaves()
	default:
		r.collect(r.deletesUntagged)
		r.collect(r.deletesUntagged)
		r.verifyImages()
	}
}

func (r *race) verifyDeletions() {
	for _, c := range r.clients {
		isSentAgain := slices.ContainsFunc(r.clients, func(other *customer) bool { return other.contents[c.deleted] != nil })
		if c.deleted != "" && c.isAccepted && !isSentAgain {
			r.serving(func() { r.require(r.get(c.deletedPath()).Code == http.StatusNotFound, "a deletion was undone") })
		}
	}
}

func (r *race) verifyImages() {
	r.serving(func() {
		complete := func(a *artifact, target ref) {
			part := r.lacks(a, target)
			r.require(part == "", "%s is lost", part)
		}
		complete(release, ref{"zoo", "release"})
		complete(releaseSignature, releaseSignature.in("zoo"))
		for _, c := range r.clients {
			if c.artifact == nil || !c.isAccepted || r.mayBeDeleted(c) {
				continue
			}
			// An untagged image is garbage for some collectors, but even they must not leave half.
			isCollected := r.deletesUntagged && !c.target.isTag() && r.request(http.MethodHead, c.target.String(), "", nil).Code == http.StatusNotFound
			if !isCollected {
				complete(c.artifact, c.target)
			}
		}
	})
}

// retry repeats each refused push with the same registry, whose cache knows the collected blobs.
func (r *race) retry() {
	for _, c := range r.clients {
		if c.artifact == nil || c.isAccepted || c.hasCrashed || r.mayBeDeleted(c) {
			continue
		}
		r.require(!r.hasGrace || c.style == trusting, "a push was refused despite the grace period")
		again := *c
		c.serving(func() { r.require(again.send(c.artifact, c.target, asking), "the second attempt was refused") })
		r.serving(func() { r.require(r.lacks(c.artifact, c.target) == "", "the second attempt is lost") })
	}
}

func (r *race) verifyGarbageLeaves() {
	for _, tag := range []ref{{"app", "moved"}, {"app", "v0"}, {"app", "v1"}, {"zoo", "v0"}, {"zoo", "v1"}, {"zoo", "release"}} {
		r.attempt(deletionOf(tag.repository, "manifests", tag.name), crash{})
	}
	for range 4 { // Referrers take two further runs.
		r.collect(true)
	}
	r.require(len(r.files()) == 0, "garbage has stayed: %q", r.paths())
	for _, op := range []operation{purge, nextDay, nextDay} {
		r.attempt(op, crash{})
	}
	for _, g := range r.groups.Groups() {
		r.require(len(r.groups.Keys(g, "chunk:")) == 0, "a chunk has leaked")
	}
}
