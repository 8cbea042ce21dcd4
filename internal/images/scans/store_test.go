package scans_test

import (
	"encoding/hex"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func TestMain(m *testing.M) {
	imagestest.StartEpochNow()
	os.Exit(m.Run())
}

type fixture struct {
	*imagestest.Registry
	scans *scans.Store
	image digest.Digest // a manifest in the repository "app"
}

func newFixture(t *testing.T) *fixture {
	r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	return &fixture{Registry: r, scans: scans.New(r.Store), image: imagestest.PutImage(t, r.Store, "app", 1, "1").Digest}
}

func (f *fixture) put(d digest.Digest, report *scan.Report) (newCritical []scan.Finding) {
	f.T.Helper()
	newCritical, err := f.scans.Put(f.T.Context(), "app", d, report)
	require.NoError(f.T, err)
	return newCritical
}

func (f *fixture) read(d digest.Digest) (scans.Result, *scans.Report) {
	f.T.Helper()
	result, err := f.scans.Result(f.T.Context(), "app", d)
	require.NoError(f.T, err)
	report, err := f.scans.Report(f.T.Context(), result)
	require.NoError(f.T, err)
	return result, report
}

var log4shell = scan.Finding{
	ID: "CVE-2021-44228", Aliases: []string{"GHSA-jfh8-c2jp-5v3q"}, Severity: scan.Critical, Package: "log4j-core", Version: "2.14.1", Fix: "2.15.0",
}

func reportWith(findings ...scan.Finding) *scan.Report {
	return &scan.Report{Scanner: "grype 1", Packages: []scan.Package{{Name: "log4j-core", Version: "2.14.1"}}, Findings: findings}
}

// largeReport returns a report that does not fit into its record.
func largeReport(seed uint64) *scan.Report {
	r := reportWith()
	for name := range slices.Chunk(imagestest.Random(100<<10, seed), 200) {
		r.Packages = append(r.Packages, scan.Package{Name: hex.EncodeToString(name)})
	}
	return r
}

func TestFailureKeepsThePreviousResult(t *testing.T) {
	f := newFixture(t)
	result, _ := f.read(f.image)
	require.Zero(t, result)

	f.put(f.image, reportWith(log4shell))
	require.NoError(t, f.scans.Fail(t.Context(), "app", f.image, "out of\nmemory"))
	result, report := f.read(f.image)
	require.Equal(t, "out of memory", result.Failure.Reason)
	require.Equal(t, scan.Counts{Critical: 1}, result.Summary.Fixable)
	require.Equal(t, *reportWith(log4shell), report.Report)

	f.put(f.image, reportWith())
	result, _ = f.read(f.image)
	require.Nil(t, result.Failure)
	require.Zero(t, result.Summary.Findings)
}

func TestDatesOfFixesAndOfTheFirstScan(t *testing.T) {
	f := newFixture(t)
	began, err := f.scans.Began(t.Context())
	require.NoError(t, err)
	require.Zero(t, began)

	start, unfixed := f.Now, log4shell
	unfixed.Fix = ""
	f.put(f.image, reportWith(unfixed))
	_, report := f.read(f.image)
	require.Empty(t, report.FixSeen)

	f.Advance(time.Hour)
	fixed := f.Now
	f.put(f.image, reportWith(log4shell))

	// A later scan of another image finds the vulnerability under its other name.
	f.Advance(time.Hour)
	other := imagestest.PutImage(t, f.Store, "app", 2).Digest
	f.put(other, reportWith(scan.Finding{ID: "GHSA-jfh8-c2jp-5v3q", Package: "p", Fix: "1"}, scan.Finding{ID: "CVE-2", Package: "p", Fix: "1"}))
	_, report = f.read(other)
	require.WithinDuration(t, fixed, report.FixSeen["GHSA-jfh8-c2jp-5v3q"], time.Second)
	require.WithinDuration(t, f.Now, report.FixSeen["CVE-2"], time.Second)
	began, err = f.scans.Began(t.Context())
	require.NoError(t, err)
	require.WithinDuration(t, start, began, time.Second)
}

func TestEachDistributionHasItsOwnDateOfAFix(t *testing.T) {
	const ubuntu, debian, revised = "2.5.0-1ubuntu0.1", "2.5.0-1+deb12u1", "2.5.0-1+deb12u2"
	for _, upgraded := range []bool{false, true} {
		f := newFixture(t)
		fixSeen := func(image uint64, fix string) time.Time {
			f.Advance(time.Hour)
			report := reportWith(scan.Finding{ID: "CVE-1", Package: "libexpat1", Version: "2.5.0-1", Fix: fix})
			report.Packages = []scan.Package{{Name: "libexpat1", Version: "2.5.0-1", Type: "deb"}}
			d := imagestest.PutImage(t, f.Store, "app", image).Digest
			f.put(d, report)
			_, stored := f.read(d)
			return stored.FixSeen["CVE-1"]
		}
		if records := f.DB().Records(); upgraded {
			legacy := format.Add("CVE-1", records.Now())
			require.NoError(t, records.Append(t.Context(), db.FixesList, legacy))
			require.Equal(t, legacy.Timestamp.Time().UTC(), fixSeen(1, ubuntu))
		}
		forUbuntu := fixSeen(1, ubuntu)
		require.Zero(t, fixSeen(2, ""))
		forDebian := fixSeen(2, debian)
		require.WithinDuration(t, f.Now, forDebian, time.Second)
		require.Equal(t, forUbuntu, fixSeen(3, ubuntu), "a rebuild")
		require.Equal(t, forDebian, fixSeen(4, debian), "a rebuild")
		require.Equal(t, forDebian, fixSeen(2, revised), "a rescan")
		require.Equal(t, forDebian, fixSeen(5, revised), "a rebuild after the rescan")
	}
}

func TestCriticalFindingIsNewOnce(t *testing.T) {
	f := newFixture(t)
	high := log4shell
	high.Severity = scan.High
	require.Empty(t, f.put(f.image, reportWith(high)))
	require.Equal(t, []scan.Finding{log4shell}, f.put(f.image, reportWith(log4shell)))
	require.NoError(t, f.scans.Fail(t.Context(), "app", f.image, ""))
	require.Empty(t, f.put(f.image, reportWith(log4shell)))
}

func TestOnlyExistingImagesGetResults(t *testing.T) {
	f := newFixture(t)
	image := imagestest.PutImage(t, f.Store, "app", 2)
	for d, want := range map[digest.Digest]error{
		digest.FromString("missing"):                               images.ErrManifestUnknown,
		imagestest.PutIndex(t, f.Store, "app", "2", image).Digest:  scans.ErrNotScannable,
		imagestest.Attach(t, f.Store, "app", image, "note").Digest: scans.ErrNotScannable,
	} {
		_, err := f.scans.Put(t.Context(), "app", d, reportWith())
		require.ErrorIs(t, err, want)
		require.ErrorIs(t, f.scans.Fail(t.Context(), "app", d, "reason"), want)
	}
	require.Zero(t, f.Keys("scan"))
}

func TestScannable(t *testing.T) {
	const inToto = "application/vnd.in-toto+json"
	for _, c := range []struct {
		config string
		layers []string
		want   bool
	}{
		{v1.MediaTypeImageConfig, []string{v1.MediaTypeImageLayerGzip}, true},
		{v1.MediaTypeImageConfig, nil, true},
		{v1.MediaTypeImageConfig, []string{inToto, v1.MediaTypeImageLayer}, true},
		{"application/x-unheard-of", []string{"application/x-unheard-of"}, true},
		{v1.MediaTypeImageConfig, []string{inToto}, false},
		{v1.MediaTypeImageConfig, []string{"application/vnd.dev.cosign.simplesigning.v1+json"}, false},
		{"application/vnd.cncf.helm.config.v1+json", []string{"application/tar+gzip"}, false},
		{"application/vnd.kitops.modelkit.config.v1+json", []string{"application/vnd.kitops.modelkit.model.v1.tar"}, false},
		{"application/vnd.buildkit.cacheconfig.v0", []string{v1.MediaTypeImageLayerGzip}, false},
	} {
		doc := &db.Document{Config: &v1.Descriptor{MediaType: c.config}, ArtifactType: "application/spdx+json", Subject: "sha256:0"}
		for _, layer := range c.layers {
			doc.Layers = append(doc.Layers, v1.Descriptor{MediaType: layer})
		}
		require.Equal(t, c.want, scans.Scannable(doc), "%+v", c)
	}
}

func TestResultIsCollectedWithItsManifest(t *testing.T) {
	f := newFixture(t)
	f.put(f.image, largeReport(1))
	f.put(f.image, largeReport(2))
	require.NotZero(t, f.Keys("chunk:"))
	f.Pass(30)
	require.Empty(t, f.Fsck(false))

	require.NoError(t, imagestest.DeleteManifest(t.Context(), f, "app", f.image, ""))
	f.Pass(1)
	_, err := f.Undelete(t.Context(), images.Undelete{Repository: "app", Digest: f.image})
	require.NoError(t, err)
	result, report := f.read(f.image)
	require.Len(t, report.Packages, result.Summary.Packages)

	require.NoError(t, f.scans.Fail(t.Context(), "app", f.image, "reason"))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), f, "app", f.image, ""))
	f.Pass(30)
	result, _ = f.read(f.image)
	require.Zero(t, result)
	require.Zero(t, f.Keys("chunk:"))
}

func TestPurgeRemovesTheResultImmediately(t *testing.T) {
	f := newFixture(t)
	f.put(f.image, largeReport(1))
	for _, dryRun := range []bool{true, false} {
		_, err := gc.New(f.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "app", Digest: f.image, DryRun: dryRun})
		require.NoError(t, err)
		result, _ := f.read(f.image)
		require.Equal(t, dryRun, result.Summary != nil)
	}
	require.Zero(t, f.Keys("chunk:"))
}

func TestScanDuringPurgeLeavesNoResult(t *testing.T) {
	f := newFixture(t)
	for seed := range uint64(40) {
		d := imagestest.PutImage(t, f.Store, "app", 10+seed).Digest
		var scanning sync.WaitGroup
		var stopped error
		started := make(chan struct{})
		scanning.Go(func() {
			close(started)
			for i := 0; stopped == nil && i < 10_000; i++ {
				_, stopped = f.scans.Put(t.Context(), "app", d, reportWith())
			}
		})
		<-started
		_, err := gc.New(f.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "app", Digest: d})
		require.NoError(t, err)
		scanning.Wait()
		require.ErrorIs(t, stopped, images.ErrManifestUnknown)
		result, _ := f.read(d)
		require.Zero(t, result)
	}
}

// Earlier versions remove a manifest without its result.
func TestFsckRemovesAnOrphanedResult(t *testing.T) {
	f := newFixture(t)
	f.put(f.image, reportWith(log4shell))
	records := f.DB().Records()
	rec, err := records.Read(t.Context(), db.ScanKey("app", f.image))
	require.NoError(t, err)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), f, "app", f.image, ""))
	f.Pass(30)
	rec.Timestamp = records.Now()
	require.NoError(t, records.Write(t.Context(), rec))

	found := f.Fsck(true)
	require.Len(t, found, 1)
	require.Equal(t, "scan result of a removed manifest", found[0].Detail)
	require.Empty(t, f.Fsck(false))
}

func TestLostOrNewerResultCanBeReplaced(t *testing.T) {
	f := newFixture(t)
	f.put(f.image, largeReport(1))
	f.Groups.LoseAll("chunk:")
	require.Len(t, f.put(f.image, reportWith(log4shell)), 1)

	records := f.DB().Records()
	rec, err := records.Read(t.Context(), db.ScanKey("app", f.image))
	require.NoError(t, err)
	rec.Timestamp, rec.Attrs["scan"] = records.Now(), []byte(`{"version":2}`)
	require.NoError(t, records.Write(t.Context(), rec))
	result, _ := f.read(f.image)
	require.Zero(t, result)
	require.Len(t, f.put(f.image, reportWith(log4shell)), 1)
}

func TestOnlyRepeatedScansAreNoChange(t *testing.T) {
	f := newFixture(t)
	var before format.Timestamp
	for _, step := range []struct {
		report   *scan.Report
		isChange bool
	}{{reportWith(), true}, {reportWith(), false}, {reportWith(log4shell), true}, {reportWith(log4shell), false}} {
		f.put(f.image, step.report)
		after, err := f.scans.LastChange(t.Context())
		require.NoError(t, err)
		require.Equal(t, step.isChange, after != before)
		before = after
	}
}
