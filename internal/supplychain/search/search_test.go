package search

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestMain(m *testing.M) {
	imagestest.StartEpochNow()
	os.Exit(m.Run())
}

type fixture struct {
	*Index
	t      testing.TB
	memory *kvtest.Mem
	ahead  atomic.Int64 // how far the clock is ahead, in nanoseconds
	seed   uint64
}

func newFixture(t testing.TB, opt Options) *fixture {
	f := &fixture{t: t, memory: kvtest.NewMem(1)}
	now := func() time.Time { return time.Now().Add(time.Duration(f.ahead.Load())) }
	s := imagestest.Open(t, f.memory, store.Options{Now: now}, images.Options{Now: now})
	if opt.Wait == 0 {
		opt.Wait = time.Minute
	}
	f.Index = New(s, opt)
	t.Cleanup(f.Close)
	return f
}

func (f *fixture) advance(d time.Duration) { f.ahead.Add(int64(d)) }

func (f *fixture) push(repository string, tags ...string) *db.Manifest {
	f.seed++
	return imagestest.PutImage(f.t, f.images, repository, f.seed, tags...)
}

// scan stores a result with packages in the form NAME=VERSION.
func (f *fixture) scan(repository string, d digest.Digest, packages []string, findings ...scan.Finding) {
	report := &scan.Report{Scanner: "s", Findings: findings}
	for _, p := range packages {
		name, version, _ := strings.Cut(p, "=")
		report.Packages = append(report.Packages, scan.Package{Name: name, Version: version})
	}
	_, err := f.scans.Put(f.t.Context(), repository, d, report)
	require.NoError(f.t, err)
}

// pushSBOM pushes an artifact with an SBOM that lists one package.
func (f *fixture) pushSBOM(repository, pkg string, change func(*v1.Manifest), tags ...string) *db.Manifest {
	layer := imagestest.PutBlob(f.t, f.images, repository, fmt.Appendf(nil, `{"spdxVersion":"SPDX-2.3","packages":[{"name":%q}]}`, pkg))
	layer.MediaType = "application/spdx+json"
	content := imagestest.Image(f.t, imagestest.PutBlob(f.t, f.images, repository, []byte("{}")), change, layer)
	return imagestest.Put(f.t, f.images, repository, content, tags...)
}

func referTo(subject *db.Manifest) func(*v1.Manifest) {
	d := imagestest.PointTo(subject)
	return func(m *v1.Manifest) { m.Subject = &d }
}

func everything(string) bool { return true }

func (f *fixture) search(text string) *Results {
	f.t.Helper()
	q, err := ParseQuery(text)
	require.NoError(f.t, err)
	results, err := f.Search(f.t.Context(), q, everything, 0, 500)
	require.NoError(f.t, err)
	return results
}

func (f *fixture) find(text string) (digests []digest.Digest) {
	f.t.Helper()
	for _, hit := range f.search(text).Hits {
		digests = append(digests, hit.Digest)
	}
	return digests
}

func TestQueries(t *testing.T) {
	f := newFixture(t, Options{})
	old, current, other := f.push("shop/app").Digest, f.push("shop/app", "V2").Digest, f.push("tools", "v2-log4j").Digest
	listed, err := f.images.Manifest(t.Context(), "shop/app", old)
	require.NoError(t, err)
	index := imagestest.PutIndex(t, f.images, "shop/app", "v1", listed).Digest
	f.scan("shop/app", old, []string{"org.apache:log4j-core=2.14.1", "@shop/cart=v1.0.0", "zlib1g=1:1.2.13-1"},
		scan.Finding{ID: "CVE-2021-44228", Aliases: []string{"GHSA-jfh8"}, Severity: scan.Critical, Package: "log4j-core", Version: "2.14.1", Fix: "2.15.0"})
	f.scan("shop/app", current, []string{"org.apache/log4j-core=2.1.4", "stdlib=go1.26.1"})

	for text, want := range map[string][]digest.Digest{
		"LOG4J": {current, old, other}, "apache:log4j": {current, old}, "log4j 2.14": {old}, "log4j@2.1": {current}, "log4j 2.": {current, old},
		"log4j 2.14.10": nil, "@shop/cart": {old}, "@shop/cart@1.0": {old}, "zlib 1.2.13": {old}, "zlib 1:1.2": {old}, "stdlib 1.26": {current},
		"cve-2021-44228": {old}, "ghsa-jfh8": {old}, "CVE-2021-4422": nil, "critical": {old}, "high": nil,
		"v2": {current, other}, "shop:v2": {current}, "shop/app:v": {index, current},
		string(old): {old}, "x@" + string(index): {index}, other.Encoded()[:12]: {other}, string(other[:15]): {other}, other.Encoded()[1:13]: nil,
	} {
		assert.Equal(t, want, f.find(text), text)
	}
	require.Equal(t, []string{"shop/app"}, f.search("Shop").Repositories)

	results := f.search("GHSA-jfh8")
	require.Equal(t, []string{"v1"}, results.Hits[0].Tags, "an image has the tags of its index")
	require.Equal(t, []Match{
		{Package: "log4j-core", Version: "2.14.1", Vulnerability: "CVE-2021-44228", Severity: "critical", Fix: "2.15.0", Source: SourceScan},
	}, results.Hits[0].Matches)
	require.Contains(t, results.Coverage.String(), "Searched the packages of 2 of 3 images; 1 has no package list. Searched 2 vulnerability scans")
}

func TestDigestTagIsShownAsOnlyName(t *testing.T) {
	f := newFixture(t, Options{})
	mirrored, copied := f.push("app"), f.push("app", "v1")
	for m, want := range map[*db.Manifest]string{mirrored: images.DigestTag(mirrored.Digest), copied: "v1"} {
		imagestest.Put(t, f.images, "app", m.Content, images.DigestTag(m.Digest))
		require.Equal(t, []string{want}, f.search(string(m.Digest)).Hits[0].Tags)
	}
}

func TestSBOMsAreFoundWhereverToolsAttachThem(t *testing.T) {
	f := newFixture(t, Options{})
	referred, cosigned, built, listed := f.push("app"), f.push("app"), f.push("app"), f.push("app")
	referrer := f.pushSBOM("app", "by-referrer", referTo(referred))
	f.pushSBOM("app", "by-cosign", nil, images.DigestTag(cosigned.Digest)+".sbom")
	f.pushSBOM("app", "by-index", referTo(imagestest.PutIndex(t, f.images, "app", "1", listed)))
	attestation := imagestest.PointTo(f.pushSBOM("app", "by-buildkit", func(m *v1.Manifest) {
		m.Layers[0].MediaType, m.Layers[0].Annotations = "application/vnd.in-toto+json", map[string]string{"in-toto.io/predicate-type": "https://spdx.dev/Document"}
	}))
	attestation.Annotations = map[string]string{"vnd.docker.reference.digest": string(built.Digest)}
	imagestest.Put(t, f.images, "app", imagestest.Index(t, imagestest.PointTo(built), attestation))

	for pkg, image := range map[string]*db.Manifest{"by-referrer": referred, "by-cosign": cosigned, "by-buildkit": built, "by-index": listed} {
		require.Equal(t, []digest.Digest{image.Digest}, f.find(pkg), pkg)
	}
	require.Equal(t, Coverage{Images: 4, WithPackages: 4}, f.search("by-").Coverage)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, "app", referrer.Digest, ""))
	require.Empty(t, f.find("by-referrer"))
}

// After random changes, and while other searches run, every page agrees with a simple model.
func TestIndexFollowsChanges(t *testing.T) {
	type image struct {
		repository string
		digest     digest.Digest
	}
	for seed := range uint64(4) {
		f, random := newFixture(t, Options{}), rand.New(rand.NewPCG(seed, 1))
		pick := func(prefix string) string { return fmt.Sprint(prefix, random.IntN(3)) }
		packages, tags := make(map[image]string), make(map[[2]string]digest.Digest)
		var searches sync.WaitGroup
		for range 80 {
			searches.Go(func() {
				_, err := f.Search(t.Context(), parseName("pkg"), everything, 0, 10)
				assert.NoError(t, err)
			})
			all := slices.SortedFunc(maps.Keys(packages), func(a, b image) int { return strings.Compare(string(a.digest), string(b.digest)) })
			if choice := random.IntN(6); choice < 2 || len(all) == 0 {
				repository, tag := pick("r"), pick("tag")
				d := f.push(repository, tag).Digest
				packages[image{repository, d}], tags[[2]string{repository, tag}] = "", d
			} else if one := all[random.IntN(len(all))]; choice < 4 {
				packages[one] = pick("pkg")
				f.scan(one.repository, one.digest, []string{packages[one]})
			} else if choice == 4 {
				require.NoError(t, f.scans.Fail(t.Context(), one.repository, one.digest, "failed"))
			} else {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, one.repository, one.digest, ""))
				delete(packages, one)
			}
			word, hidden := pick([]string{"pkg", "tag"}[random.IntN(2)]), pick("r")
			var want, got []image
			for one, pkg := range packages {
				if one.repository != hidden && (pkg == word || tags[[2]string{one.repository, word}] == one.digest) {
					want = append(want, one)
				}
			}
			q, err := ParseQuery(word)
			require.NoError(t, err)
			for offset := 0; offset <= len(want); offset += 3 {
				page, err := f.Search(t.Context(), q, func(name string) bool { return name != hidden }, offset, 3)
				require.NoError(t, err)
				require.Equal(t, len(want), page.HitCount)
				require.Zero(t, page.Coverage.PendingRepositories)
				for _, hit := range page.Hits {
					got = append(got, image{hit.Repository, hit.Digest})
				}
			}
			require.ElementsMatch(t, want, got, "seed %d", seed)
		}
		searches.Wait()
	}
}

// failReads makes the reads of keys with a prefix fail, and counts them.
func (f *fixture) failReads(prefix string, err error) *atomic.Int64 {
	count := new(atomic.Int64)
	f.memory.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op != "read" || !strings.HasPrefix(key, prefix) {
			return nil, nil
		}
		count.Add(1)
		return err, nil
	}, nil)
	return count
}

func TestUnchangedImagesAreNotReadAgain(t *testing.T) {
	f := newFixture(t, Options{})
	for range 5 {
		f.scan("app", f.push("app").Digest, []string{"zlib"})
	}
	reads := f.failReads("scan:", nil)
	require.Len(t, f.find("zlib"), 5)
	require.EqualValues(t, 5, reads.Load())
	f.push("app")
	require.Len(t, f.find("zlib"), 5)
	require.EqualValues(t, 5, reads.Load())
}

func TestOutdatedIndexSaysSoAndShowsNoDeletedImage(t *testing.T) {
	f := newFixture(t, Options{})
	deleted, moved := f.push("a").Digest, f.push("a", "latest").Digest
	f.scan("a", deleted, []string{"zlib"})
	f.scan("b", f.push("b").Digest, []string{"zlib"})
	require.Equal(t, []digest.Digest{moved}, f.find("latest"))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, "a", deleted, ""))
	added := f.push("a", "latest").Digest

	f.failReads(db.ManifestKey("a", added), errors.New("the disk failed"))
	results := f.search("zlib")
	require.Equal(t, 1, results.HitCount)
	require.Equal(t, "b", results.Hits[0].Repository)
	require.Contains(t, results.Coverage.String(), "incomplete, because 1 repository is not indexed yet")
	require.Empty(t, f.find("latest"))

	f.memory.SetFaults(nil, nil)
	require.Equal(t, []digest.Digest{added}, f.find("latest"))
	require.True(t, f.search("zlib").Coverage.IsComplete())
}

func TestSlowUpdateGivesAPartialAnswer(t *testing.T) {
	f := newFixture(t, Options{Wait: time.Millisecond})
	f.scan("app", f.push("app").Digest, []string{"zlib"})
	release := make(chan struct{})
	f.memory.SetFaults(func(_ uint32, _, key string) (before, after error) {
		if strings.HasPrefix(key, "scan:") {
			<-release
		}
		return nil, nil
	}, nil)
	require.Equal(t, Coverage{PendingRepositories: 1}, f.search("zlib").Coverage)
	close(release)
	require.Eventually(t, func() bool { return len(f.find("zlib")) == 1 }, time.Minute, time.Millisecond)
}

func TestFullIndexIsReportedAndRebuilt(t *testing.T) {
	f := newFixture(t, Options{Memory: 3 * termOverhead})
	d := f.push("app").Digest
	f.scan("app", d, []string{"a", "b", "c"})
	require.Equal(t, Coverage{Images: 1, Omitted: 1}, f.search("b").Coverage)
	f.scan("app", d, []string{"d"})
	f.advance(2 * rebuildInterval)
	require.Equal(t, []digest.Digest{d}, f.find("d "))
}

func TestDue(t *testing.T) {
	f := newFixture(t, Options{})
	names := make(map[digest.Digest]string)
	push := func(name string) *db.Manifest {
		m := f.push("app")
		names[m.Digest] = name
		return m
	}
	due := func(maxAge time.Duration) (list []string) {
		result, err := f.Due(t.Context(), func(name string) bool { return name == "app" }, maxAge, "", 10)
		require.NoError(t, err)
		for _, image := range result.Images {
			list = append(list, names[image.Digest])
		}
		return list
	}
	idle, pulled, listed, failing := push("idle"), push("pulled"), push("listed"), push("failing")
	index := imagestest.PutIndex(t, f.images, "app", "1", listed)
	imagestest.Attach(t, f.images, "app", idle, "signature")
	f.push("hidden")
	require.Equal(t, []string{"failing", "listed", "pulled", "idle"}, due(0))

	for _, m := range []*db.Manifest{idle, pulled, listed} {
		f.scan("app", m.Digest, nil)
	}
	require.NoError(t, f.scans.Fail(t.Context(), "app", failing.Digest, "failed"))
	require.Empty(t, due(0))
	f.advance(2 * time.Hour)
	require.Equal(t, []string{"failing"}, due(0))
	require.Len(t, due(time.Hour), 4)
	f.advance(23 * time.Hour)
	newest := push("new")
	require.Equal(t, []string{"new", "idle", "pulled", "listed", "failing"}, due(0))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, "app", newest.Digest, ""))

	f.advance(31 * 24 * time.Hour)
	require.Equal(t, []string{"failing"}, due(0))
	runs := []running.Image{{Repository: "app", Reference: "1"}, {Repository: "app", Reference: string(idle.Digest)}}
	require.NoError(t, running.Replace(t.Context(), f.images, running.Report{Environment: "production", Images: runs}))
	require.Equal(t, []string{"idle", "listed", "failing"}, due(0))
	_, err := running.Remove(t.Context(), f.images, "production")
	require.NoError(t, err)
	f.images.Pulled("app", pulled.Digest)
	f.images.Pulled("app", index.Digest)
	require.NoError(t, f.images.StorePulls(t.Context()))
	require.Equal(t, []string{"pulled", "listed", "failing"}, due(0))
}

func FuzzQuery(f *testing.F) {
	for _, text := range []string{"log4j 2", "a@", "@", "a v", ":", "sha256:0", "\x00", "İ@İ", "a >=1, <2", "pkg:npm/@", "pkg:a//", "g:a:1", "a [1,)", "a <=.x", "cve-*"} {
		f.Add(text)
	}
	terms := []term{packageTerm(scan.Package{Name: "a", Version: "1:v2"}), findingTerm(&scan.Finding{ID: "CVE-1", Package: "a"})}
	f.Fuzz(func(t *testing.T, text string) {
		q, err := ParseQuery(text)
		if err != nil {
			return
		}
		require.NotEmpty(t, q.String())
		if set := q.matchingTerms(terms); set != nil && set[1] {
			require.Regexp(t, `"CVE-1"|\*`, q.String(), "only its name or a wildcard finds a vulnerability")
		}
	})
}

func TestBlockedImageIsNotDue(t *testing.T) {
	f := newFixture(t, Options{})
	bad, good := f.push("app", "bad"), f.push("app", "good")
	require.NoError(t, f.images.Block(t.Context(), denylist.Entry{Image: denylist.ImageName(bad.Digest)}))
	require.NoError(t, f.images.ReadDenylist(t.Context()))
	due, err := f.Due(t.Context(), everything, 0, "", 10)
	require.NoError(t, err)
	require.Equal(t, []DueImage{{"app", good.Digest}}, due.Images)
}

func TestHitSaysThatItOmitsTags(t *testing.T) {
	f := newFixture(t, Options{})
	tags := strings.Fields("a b c d e f g h i j k")
	for repository, count := range map[string]int{"all": maxPerHit, "cut": maxPerHit + 1} {
		hits := f.search(string(f.push(repository, tags[:count]...).Digest)).Hits
		i := slices.IndexFunc(hits, func(h Hit) bool { return h.Repository == repository })
		require.Len(t, hits[i].Tags, maxPerHit)
		require.Equal(t, count > maxPerHit, hits[i].MoreTags)
	}
}

func TestIdleImageIsDueBeforeItsScanExpires(t *testing.T) {
	const day = 24 * time.Hour
	f := newFixture(t, Options{})
	f.images.SetRules(&policy.Rules{Pull: []policy.PullRule{{Repositories: policy.Patterns{"prod"}, MaxScanAge: 10 * day}}})
	prod, dev := f.push("prod"), f.push("dev")
	f.advance(2 * activePeriod)
	f.scan("prod", prod.Digest, nil)
	f.scan("dev", dev.Digest, nil)
	due := func() []DueImage {
		due, err := f.Due(t.Context(), func(string) bool { return true }, 0, "", 10)
		require.NoError(t, err)
		return due.Images
	}
	f.advance(4 * day)
	require.Empty(t, due())
	f.advance(2 * day)
	require.Equal(t, []DueImage{{"prod", prod.Digest}}, due())
}

func TestInteractiveQueryAcceptsARecentUpdate(t *testing.T) {
	f := newFixture(t, Options{Wait: time.Hour})
	f.scan("app", f.push("app").Digest, []string{"zlib"})
	require.True(t, f.search("zlib").Coverage.IsComplete())
	release := make(chan struct{})
	defer close(release)
	f.memory.SetFaults(func(_ uint32, _, key string) (before, after error) {
		if strings.HasPrefix(key, "tags:") {
			// The hook runs under the store's lock, which the query needs too.
			f.memory.Unlock()
			defer f.memory.Lock()
			<-release
		}
		return nil, nil
	}, nil)
	pending := func() int {
		v, err := f.view(Interactive(t.Context(), time.Millisecond), func(string) bool { return true })
		require.NoError(t, err)
		return v.pending
	}
	require.Zero(t, pending())
	f.advance(time.Hour)
	require.Equal(t, 1, pending())
}

func TestOrderOfUnscannedImages(t *testing.T) {
	held := make(map[DueImage]bool)
	f := newFixture(t, Options{
		Held:     func(context.Context) (map[DueImage]bool, error) { return held, nil },
		Mirrored: func(name string) bool { return strings.HasSuffix(name, "-cached") },
	})
	// Each image is newer than the previous one, which alone would reverse this order.
	want := []string{"held", "held-cached", "pulled", "pulled-cached", "idle", "idle-cached"}
	for _, name := range want {
		d := f.push(name).Digest
		held[DueImage{name, d}] = strings.HasPrefix(name, "held")
		if strings.HasPrefix(name, "pulled") {
			f.images.Pulled(name, d)
		}
	}
	require.NoError(t, f.images.StorePulls(t.Context()))
	scanned := f.push("scanned").Digest
	f.scan("scanned", scanned, nil)
	held[DueImage{"scanned", scanned}] = true

	due, err := f.Due(t.Context(), func(string) bool { return true }, 0, "", 10)
	require.NoError(t, err)
	var got []string
	for _, image := range due.Images {
		got = append(got, image.Repository)
	}
	require.Equal(t, want, got)
}

func TestCopiesJoinARescan(t *testing.T) {
	f := newFixture(t, Options{})
	add := func(repository string, seed uint64) DueImage {
		d := imagestest.PutImage(t, f.images, repository, seed).Digest
		f.scan(repository, d, nil)
		return DueImage{repository, d}
	}
	unused := add("unused", 1)
	f.advance(31 * 24 * time.Hour)
	first, other := add("first", 1), add("other", 2)
	f.advance(12 * time.Hour)
	joiner := add("joiner", 1)
	add("hidden", 1)
	f.advance(13 * time.Hour)
	add("recent", 1)
	unscanned := DueImage{"new", f.push("new").Digest}
	due := func(limit int) *DueImages {
		due, err := f.Due(t.Context(), func(name string) bool { return name != "hidden" }, 0, "", limit)
		require.NoError(t, err)
		return due
	}
	require.Equal(t, &DueImages{Images: []DueImage{unscanned, first, joiner, other}, Count: 4, Rescans: 3, Repositories: 6}, due(10))
	require.Equal(t, []DueImage{unscanned}, due(2).Images, "copies stay together")

	require.NoError(t, f.scans.Fail(t.Context(), first.Repository, first.Digest, "crash"))
	require.NoError(t, f.scans.Fail(t.Context(), unused.Repository, unused.Digest, "crash"))
	f.advance(2 * time.Hour)
	require.NotContains(t, due(10).Images, joiner)
}
