//go:build full

package driver_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// In these tests, the client of the driver is Distribution's own code: its handlers, its purge of
// uploads, and its garbage collection. Whatever goes wrong, an image that could be pulled must stay
// until an operation is meant to remove it.

// model is a site, and the images that it must have.
type model struct {
	*site
	want pulls
	// sweepIsPending means that an interrupted collection may still remove untagged images.
	sweepIsPending bool
}

// onGroups plays a scenario in virtual time, on one group and on three groups.
func onGroups(t *testing.T, h *host, play func(m *model)) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		t.Run(fmt.Sprint(len(groups), " groups"), func(t *testing.T) {
			kvtest.UseOneThread(t)
			synctest.Test(t, func(t *testing.T) { play(&model{site: newSite(t, h, groups...), want: make(pulls)}) })
		})
	}
}

func (m *model) clone() *model { return &model{m.site.clone(), maps.Clone(m.want), m.sweepIsPending} }

// run attempts an operation, and updates what the site must have, but does not look at the site.
func (m *model) run(op operation, c crash) (succeeded bool, p *process) {
	m.t.Logf("%s, crash %v", op.name, c)
	succeeded, p = m.attempt(op, c)
	m.sweepIsPending = m.sweepIsPending || (op.collects && p.crashed && c.stored != 0)
	if op.mayChange != nil {
		maps.DeleteFunc(m.want, op.mayChange)
	}
	if succeeded && op.manifest != "" {
		m.want[op.pushed] = []digest.Digest{op.manifest}
	}
	return succeeded, p
}

// do runs an operation that must succeed unless it crashes, and then checks the site.
func (m *model) do(op operation, c crash) (crashed bool) {
	before, existed := m.want[op.pushed]
	succeeded, p := m.run(op, c)
	require.True(m.t, succeeded || p.crashed, "%s has failed", op.name)
	if op.collects && strings.Contains(op.name, "--dry-run=true") && len(m.groups.Groups()) == 1 {
		require.Empty(m.t, p.writes, "a dry run has written")
	}
	if replaces := existed || op.deleted != (ref{}); replaces && p.crashed && c.stored != 0 {
		// A failed request may take effect whenever a minority's write spreads, so spread it now.
		m.check(fsck.Scrub, fsck.Options{}, crash{})
	}
	m.verify()
	if existed && !succeeded {
		require.NotEmpty(m.t, m.want[op.pushed], "%s is lost", op.pushed)
		require.Contains(m.t, []digest.Digest{before[0], op.manifest}, m.want[op.pushed][0])
	}
	if succeeded && !p.crashed {
		require.NotContains(m.t, m.want, op.deleted, "it was deleted")
	}
	return p.crashed
}

// verify checks that the site has the images that it must have. From then on, it must also keep
// all other images that it has.
func (m *model) verify() {
	m.serving(func() {
		have := m.pullAll()
		for r, parts := range m.want {
			require.NotEmpty(m.t, have[r], "%s is lost", r)
			require.Equal(m.t, parts[0], have[r][0], "%s has changed", r)
		}
		maps.DeleteFunc(have, func(r ref, _ []digest.Digest) bool { return m.sweepIsPending && !r.isTag() && m.want[r] == nil })
		m.want = have
	})
}

func (m *model) verifyListings() {
	m.serving(func() {
		catalog := m.names("/v2/_catalog")
		for r := range m.want {
			require.Contains(m.t, catalog, r.repository, "it is not listed")
			if r.isTag() {
				require.Contains(m.t, m.names("/v2/"+r.repository+"/tags/list"), r.name, "it is not listed")
			}
		}
	})
}

// verifyNoLeak lets the garbage expire, and checks that a record refers to every remaining chunk.
func (m *model) verifyNoLeak() {
	for _, op := range []operation{purge, nextDay, nextDay} {
		m.run(op, crash{})
	}
	m.verify()
	needed := make(map[string]bool)
	for _, values := range m.groups.Values {
		for key, v := range values {
			if rec, err := format.DecodeRecord("", v.Data); strings.HasPrefix(key, "file:") && err == nil {
				for _, x := range rec.Content.Extents {
					needed[strings.TrimSuffix(format.ChunkKey(x.ID, 0), "0")] = true
				}
			}
		}
	}
	for _, g := range m.groups.Groups() {
		for _, key := range m.groups.Keys(g, "chunk:") {
			require.True(m.t, needed[strings.TrimRight(key, "0123456789")], "%s has leaked", key)
		}
	}
}

// damage flips a bit in up to n replicas of a value. The position is a fraction of its length.
func (m *model) damage(key string, n int, position float64) {
	m.t.Logf("damage %d replicas of %s at %.2f", n, key, position)
	for _, g := range m.groups.Groups() {
		if v, ok := m.groups.Values[g][key]; ok && n > 0 {
			n--
			v.Data = slices.Clone(v.Data)
			v.Data[int(position*float64(len(v.Data)))] ^= 1
			m.groups.Values[g][key] = v
		}
	}
}

// repair follows the advice of the refusals and reports about a damaged value. It restores nothing
// else, so it cannot hide a loss.
func (m *model) repair(key string) {
	m.check(fsck.Scrub, fsck.Options{}, crash{}) // Scrub quarantines a layer with a lost chunk.
	report, _ := m.check(fsck.Fsck, fsck.Options{}, crash{})
	if slices.ContainsFunc(report.Findings, func(f check.Finding) bool { return f.Problem == check.DamagedDirectory && !f.Repaired }) {
		// Earlier damage has left an unreadable tombstone, which the listing may hide.
		require.Contains(m.t, fmt.Sprint(report.Findings), "repair --accept-loss")
		m.check(fsck.Scrub, fsck.Options{Consent: check.DiscardUnreadable}, crash{})
	}
	m.serving(func() {
		at := distpath.Parse(strings.TrimPrefix(key, "file:"))
		tag := ref{at.Repository, at.Tag}
		switch {
		case strings.HasPrefix(key, "chunk:"):
			require.True(m.t, m.pushBlob("spare", largeLayer, 1))
		case at.Kind == distpath.Blob:
			require.True(m.t, m.pushBlob("spare", m.contents[digest.Digest(at.Digest.String())], 1))
		case at.Kind == distpath.Tag && at.File && m.want[tag] != nil:
			require.True(m.t, m.pushManifest(tag, m.contents[m.want[tag][0]]), "%s is lost", tag)
		case at.Kind == distpath.Tag && at.File:
			require.True(m.t, deletionOf(tag.repository, "manifests", tag.name).run(m.site))
		}
	})
}

// surviveDamage collects with a damaged value, which may fail, and again after the repair.
func (m *model) surviveDamage(key string, collection operation) {
	m.run(collection, crash{})
	m.check(fsck.Scrub, fsck.Options{}, crash{})
	m.run(collection, crash{})
	m.repair(key)
	m.do(collection, crash{})
	m.verifyListings()
}

func (m *model) keys() []string {
	var keys []string
	for _, kind := range []string{"file:", "dir:", "chunk:", "owner:", "trash:"} {
		keys = append(keys, m.groups.Keys(1, kind)...)
	}
	return keys
}

// TestDistributionModel plays random operations with crashes, damage, and outages. Every other seed
// has the cache of descriptors, which Distribution's image turns on.
func TestDistributionModel(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed ", 1, 8, func(t *testing.T, seed uint64) {
		onGroups(t, newHostWith(t, hostOptions{cache: seed%2 == 0}), func(m *model) {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 3 {
				m.do(randomPush(r), crash{})
			}
			for range 15 {
				m.step(r)
			}
			m.do(fullCollection, crash{})
			m.verifyListings()
		})
	})
}

func (m *model) step(r *rand.Rand) {
	groups := m.groups.Groups()
	op := randomOperation(r)
	switch n := r.IntN(10); {
	case n < 4:
		c := crash{before: 1 + r.IntN(op.maxWrites)}
		if r.IntN(2) == 0 {
			c.stored = pick(r, groups)
		}
		if m.do(op, c) && r.IntN(2) == 0 {
			m.do(randomCollection(r), crash{})
		}
	case n < 5:
		key := pick(r, m.keys())
		m.damage(key, 1+r.IntN(len(groups)), r.Float64())
		if r.IntN(2) == 0 {
			succeeded, _ := m.run(randomPush(r), crash{})
			require.True(m.t, succeeded, "damage has prevented a push")
		}
		m.check(fsck.Fsck, fsck.Options{}, crash{before: 1 + r.IntN(2), stored: uint32(r.IntN(2))})
		m.surviveDamage(key, randomCollection(r))
	case n < 7 && len(groups) > 1:
		down := pick(r, groups)
		m.t.Log("without group", down)
		m.groups.SetDown(down, true)
		if !op.collects {
			m.do(op, crash{})
		}
		succeeded, p := m.attempt(randomCollection(r), crash{})
		require.False(m.t, succeeded, "a collection has ignored a group")
		require.Empty(m.t, p.writes)
		m.groups.SetDown(down, false)
	default:
		m.do(op, crash{})
	}
}

// fill pushes two tagged images and some garbage. The images that a test adds or removes have the
// lowest digests, so that a walk that ends there misses all others.
func (m *model) fill() (first, second image) {
	images := []image{{"app", 0}, {"app", 1}, {"app", 2}, {"app", 3}}
	slices.SortFunc(images, func(a, b image) int { return strings.Compare(string(a.digest()), string(b.digest())) })
	for _, op := range []operation{pushOf(images[1], "old"), pushOf(images[2], "v1"), pushOf(images[3], "v1"), pushOf(image{"zoo", 1}, "v1")} {
		m.do(op, crash{})
	}
	return images[0], images[1]
}

// Each operation crashes before each of its writes, and after one group has stored that write.
func TestCollectionAfterEveryCrash(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		added, removed := m.fill()
		m.do(unfinishedUploadTo("app", false), crash{})
		for _, op := range []operation{
			pushOf(added, "v2"), mountOf(image{"zoo", 1}.layer(), "zoo", "app/nested"), unfinishedUploadTo("zoo", true), purge,
			deletionOf("app", "manifests", "old"), deletionOf("app", "manifests", removed.digest().String()), fullCollection,
		} {
			for before := 1; m.survivesCrash(op, crash{before: before}); before++ {
				if groups := m.groups.Groups(); len(groups) > 1 {
					m.survivesCrash(op, crash{before, groups[before%len(groups)]})
				}
			}
		}
	})
}

// survivesCrash returns false if the operation has ended before the crash.
func (m *model) survivesCrash(op operation, c crash) bool {
	m = m.clone()
	_, p := m.run(op, c)
	succeeded, _ := m.run(fullCollection, crash{})
	require.True(m.t, succeeded, "the collection has failed")
	m.verifyNoLeak()
	return p.crashed
}

// A push may find a file whose deletion by an interrupted collection has reached only one group.
func TestPushAfterEveryCrashOfACollection(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		garbage := image{"app", 0}
		m.do(pushOf(garbage, "v1"), crash{})
		m.do(pushOf(image{"app", 1}, "v1"), crash{})
		for before, crashed := 1, true; crashed; before++ {
			for _, group := range m.groups.Groups() {
				m := m.clone()
				_, p := m.run(fullCollection, crash{before, group})
				crashed = p.crashed
				m.do(pushOf(garbage, "v2"), crash{})
				m.check(fsck.Scrub, fsck.Options{}, crash{})
				m.run(nextDay, crash{})
				m.do(fullCollection, crash{})
			}
		}
	})
}

// kindOf removes the digests, IDs, and numbers from a key.
func kindOf(key string) string {
	kind, name, _ := strings.Cut(key, ":")
	if kind != "file" && kind != "dir" {
		return kind
	}
	parts := slices.DeleteFunc(strings.Split(name, "/"), func(part string) bool { return len(part) > 30 })
	if i := slices.Index(parts, "blobs"); i > 0 && len(parts) > i+2 {
		parts[i+2] = "PREFIX"
	}
	return fmt.Sprint(kind, len(strings.Split(name, "/")), parts)
}

func TestCollectionWithEveryKindOfDamage(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		m.do(pushOf(image{"app", 0}, "v1"), crash{})
		m.do(pushOf(image{"zoo", 1}, "v1"), crash{})
		seen := make(map[string]bool)
		for i, key := range m.keys() {
			kind := kindOf(key)
			if seen[kind] || strings.Contains(key, "zoo") {
				continue
			}
			seen[kind] = true
			damaged := m.clone()
			damaged.damage(key, 2+i%2, 0.97) // the last entry of a journal
			damaged.surviveDamage(key, fullCollection)
		}
		require.Greater(m.t, len(seen), 30)
	})
}

// Without faults, Distribution answers the same with this driver as with its filesystem driver.
func TestAnswersEqualThoseOfFilesystem(t *testing.T) {
	longtest.Skip(t)
	h := newHost(t)
	seedtest.Run(t, "seed ", 1, 1, func(t *testing.T, seed uint64) {
		onGroups(t, h, func(m *model) {
			oracle := newSite(m.t, h)
			oracle.oracle = filesystem.New(filesystem.DriverParameters{RootDirectory: m.t.TempDir(), MaxThreads: 100})
			r := rand.New(rand.NewPCG(seed, uint64(len(m.groups.Groups()))))
			// The filesystem driver fails to collect or to purge in an empty registry.
			op := randomPush(r)
			for range 20 {
				require.Equal(m.t, oracle.answersTo(op), m.answersTo(op), op.name)
				op = randomOperation(r)
			}
		})
	})
}

// answersTo returns the answers during an operation, and those about everything afterwards.
func (s *site) answersTo(op operation) []string {
	s.t.Log(op.name)
	s.transcript = []string{}
	s.attempt(op, crash{})
	s.serving(func() {
		s.pullAll()
		s.names("/v2/_catalog")
		for _, repository := range repositories {
			s.names("/v2/" + repository + "/tags/list")
		}
		for _, d := range slices.Sorted(maps.Keys(s.contents)) {
			_, err := s.host.Stat(s.t.Context(), at(d))
			s.note(d, err == nil)
		}
	})
	return s.transcript
}
