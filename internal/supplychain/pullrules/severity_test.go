package pullrules

import (
	"fmt"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// newSeverityFixture returns a registry whose rule refuses high findings after seven days.
func newSeverityFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.rule.Signers, f.rule.Severity, f.rule.Grace = nil, scan.High, 7*day
	f.reload()
	return f
}

func (f *fixture) scanned(m *images.Manifest, findings ...scan.Finding) *images.Manifest {
	_, err := f.scans.Put(f.t.Context(), repository, m.Digest, &scan.Report{Scanner: "grype", Findings: findings})
	require.NoError(f.t, err)
	return m
}

func fixable(id string, severity scan.Severity, aliases ...string) scan.Finding {
	return scan.Finding{ID: id, Aliases: aliases, Severity: severity, Package: "zlib", Fix: "2"}
}

const vulnerable = "refused: it has fixable vulnerabilities of severity high or higher: "

func TestFixableFindingRefusesAfterTheGracePeriod(t *testing.T) {
	f := newSeverityFixture(t)
	harmless := []scan.Finding{fixable("CVE-2026-9", scan.Medium), {ID: "CVE-2026-8", Severity: scan.Critical, Package: "zlib"}}
	clean := f.scanned(f.image(), harmless...)
	image := f.scanned(f.image(), append(harmless, fixable("CVE-2026-1", scan.High))...)
	require.Empty(t, f.verdict(image))
	list := f.Check(t.Context(), Pull{Repository: repository, Manifest: image, Within: Notice})
	require.Len(t, list, 1)
	require.Equal(t, Upcoming, list[0].Status)
	require.False(t, list[0].Excepted)
	require.WithinDuration(t, time.Now().Add(7*day), list[0].From, time.Hour)

	f.ahead = 8 * day
	require.Equal(t, vulnerable+"CVE-2026-1", f.verdict(image))
	require.Empty(t, f.verdict(clean))
	require.Empty(t, f.verdict(f.index(clean, f.sign(f.release, clean))))
	require.Equal(t, fmt.Sprintf("refused: its %.19s image has fixable vulnerabilities of severity high or higher: CVE-2026-1", image.Digest),
		f.verdict(f.index(f.image(), clean, f.index(image))), "a refusal is more useful than a pending scan")

	f.scanned(image, fixable("CVE-2026-1", scan.High), fixable("CVE-2026-2", scan.High), fixable("CVE-2026-3", scan.High), fixable("CVE-2026-4", scan.Critical))
	require.Equal(t, vulnerable+"CVE-2026-4, CVE-2026-1, CVE-2026-2, and others", f.verdict(image))
	f.scanned(image)
	require.Empty(t, f.verdict(image), "after a scan without findings")
}

func TestExceptionsForFindings(t *testing.T) {
	f := newSeverityFixture(t)
	image := f.scanned(f.image(), fixable("CVE-2026-1", scan.High, "GHSA-aaaa"), fixable("CVE-2026-2", scan.High))
	platform := f.scanned(f.image(), fixable("CVE-2026-3", scan.High))
	index, until := f.index(platform), time.Now().Add(10*day)
	f.rule.Exceptions = []policy.Exception{{ID: "ghsa-aaaa", Until: until}, {ID: string(index.Digest), Until: until}}
	f.reload()
	f.ahead = 8 * day
	require.Equal(t, vulnerable+"CVE-2026-2", f.verdict(image))
	require.Empty(t, f.verdict(index))
	require.Empty(t, f.verdict(platform))
	f.ahead = 11 * day
	require.Equal(t, vulnerable+"CVE-2026-1, CVE-2026-2", f.verdict(image))
	require.Equal(t, vulnerable+"CVE-2026-3", f.verdict(platform))
}

func TestUnscannedImageWaitsOnlyIfPushedAfterScanningBegan(t *testing.T) {
	f := newSeverityFixture(t)
	old := f.image()
	require.Empty(t, f.verdict(old))
	first := f.scanned(f.image())
	image := f.image()
	require.Empty(t, f.verdict(old))
	require.Equal(t, "undecided: it has not been scanned yet", f.verdict(image))
	require.Contains(t, f.verdict(f.index(first, image)), "undecided: its sha256:")
	chart := f.put(f.manifest(nil, "", f.blob(typeChartConfig, []byte(`{"name":"app"}`)), f.blob(typeChart, registrytest.Tar("Chart.yaml", ""))))
	require.Empty(t, f.verdict(chart), "charts are not scanned")

	for _, m := range []*images.Manifest{old, first, image} {
		require.NoError(t, f.scans.Fail(t.Context(), repository, m.Digest, "the scanner crashed"))
	}
	require.Empty(t, f.verdict(old))
	require.Empty(t, f.verdict(first), "the previous result stays")
	require.Equal(t, "refused: it could not be scanned: the scanner crashed", f.verdict(image))
}

func TestSignatureDoesNotExcuseFindings(t *testing.T) {
	f := newSeverityFixture(t)
	f.rule.Signers, f.rule.Grace = []string{"release"}, 0
	f.reload()
	image := f.scanned(f.image(), fixable("CVE-2026-1", scan.High))
	require.Len(t, f.Check(t.Context(), Pull{Repository: repository, Manifest: image}), 2)
	f.sign(f.release, image)
	require.Equal(t, vulnerable+"CVE-2026-1", f.verdict(image))
}

// Every image that a severity rule accepts without a scan result is reported, until it is scanned
// or gets an exception.
func TestUnscannedImagesAreReported(t *testing.T) {
	f := newSeverityFixture(t)
	first, second, third := f.image(), f.image(), f.image()
	index := f.index(first, second)
	f.attachBundle(first, []byte("{}"))
	requireReported := func(want ...*images.Manifest) {
		t.Helper()
		var names []string
		for _, m := range want {
			names = append(names, images.Name(repository, "", m.Digest))
		}
		got, err := f.Unscanned(t.Context())
		require.NoError(t, err)
		require.ElementsMatch(t, names, got)
	}
	accepting := func(m *images.Manifest) []string {
		rules, err := f.AcceptedUnscanned(t.Context(), Pull{Repository: repository, Manifest: m})
		require.NoError(t, err)
		return rules
	}
	requireReported(first, second, third)
	f.scanned(first)
	late := f.image()
	requireReported(second, third)
	require.Equal(t, []string{f.rule.Name}, accepting(index))
	require.Empty(t, accepting(first))
	require.Empty(t, accepting(late), "the rule does not accept it")

	f.rule.Exceptions = []policy.Exception{{ID: string(index.Digest), Until: time.Now().Add(day)}}
	f.reload()
	requireReported(third)
	require.Empty(t, accepting(index))
	f.scanned(third)
	requireReported()
	f.rule.Exceptions = nil
	f.reload()
	requireReported(second)
	f.scanned(second)
	requireReported()
}

func TestRequireScan(t *testing.T) {
	f := newSeverityFixture(t)
	f.rule.RequireScan = true
	f.reload()
	old := f.image()
	require.Equal(t, "undecided: it has not been scanned yet", f.verdict(old), "before the first scan")
	require.Empty(t, f.verdict(f.scanned(f.image())))
	require.Equal(t, "undecided: it has not been scanned yet", f.verdict(old))
	accepted, err := f.Unscanned(t.Context())
	require.NoError(t, err)
	require.Empty(t, accepted)
	require.NoError(t, f.scans.Fail(t.Context(), repository, old.Digest, "no memory"))
	require.Equal(t, "refused: it could not be scanned: no memory", f.verdict(old))
	require.Empty(t, f.verdict(f.scanned(old)))
}

func TestImagesThatNeedAScanAreCounted(t *testing.T) {
	f := newSeverityFixture(t)
	f.rule.RequireScan = true
	f.reload()
	requireCount := func(want int) {
		t.Helper()
		list, err := f.NeedScan(t.Context(), time.Hour)
		require.NoError(t, err)
		require.Len(t, list, want)
	}
	first, second := f.image(), f.image()
	f.index(first, second)
	requireCount(2)
	f.scanned(first)
	late := f.image()
	requireCount(1) // The scanner has an hour for the late image.
	f.ahead = day
	requireCount(2)
	f.scanned(second)
	f.scanned(late)
	requireCount(0)
}

func TestMaxScanAge(t *testing.T) {
	f := newSeverityFixture(t)
	clean, flawed := f.scanned(f.image()), f.scanned(f.image(), fixable("CVE-2026-1", scan.High))
	f.ahead = 4 * day
	require.Empty(t, f.verdict(clean), "there is no limit by default")
	f.rule.MaxScanAge = 3 * day
	f.reload()
	const stale = "undecided: it has not been scanned since "
	require.Contains(t, f.verdict(clean), stale)
	require.Contains(t, f.verdict(flawed), stale, "a grace period does not excuse an old scan")
	f.ahead = 8 * day
	require.Equal(t, vulnerable+"CVE-2026-1", f.verdict(flawed))
	require.NoError(t, f.scans.Fail(t.Context(), repository, clean.Digest, "no memory"))
	require.Equal(t, "refused: it could not be scanned: no memory", f.verdict(clean))
	f.ahead = 2 * day
	require.Empty(t, f.Check(t.Context(), Pull{Repository: repository, Manifest: clean, Within: Notice}))
}

func TestReasonNamesThePlatform(t *testing.T) {
	f := newSeverityFixture(t)
	entry := imagestest.PointTo(f.scanned(f.image(), fixable("CVE-2026-1", scan.High)))
	entry.Platform = &v1.Platform{OS: "linux", Architecture: "arm\n64"}
	f.ahead = 8 * day
	require.Contains(t, f.verdict(f.put(imagestest.Index(t, entry))), "refused: its linux/arm 64 image has fixable")
}

func TestEROFSLayerIsNeverClean(t *testing.T) {
	f := newSeverityFixture(t)
	root := registrytest.Tar("app", "")
	image := f.put(f.manifest(nil, "", f.config(root, root), f.blob(v1.MediaTypeImageLayer, root), f.blob("application/vnd.erofs.layer.v1+zstd", make([]byte, 2048))))
	const reason = "has an EROFS layer, so it cannot be scanned"
	require.Equal(t, "refused: it "+reason, f.verdict(image), "although the rule accepts old images without a scan")
	accepted, err := f.Unscanned(t.Context())
	require.NoError(t, err)
	require.Empty(t, accepted)
	require.Equal(t, "refused: it "+reason, f.verdict(f.scanned(image)))
	both := f.index(f.scanned(f.image()), image)
	require.Contains(t, f.verdict(both), reason)

	f.rule.Exceptions = []policy.Exception{{ID: string(both.Digest), Until: time.Now().Add(day)}}
	f.reload()
	require.Empty(t, f.verdict(both))
	require.Empty(t, f.verdict(image))
}

func TestUnsupportedSystemIsRefusedUnlessTheImageIsOlder(t *testing.T) {
	f := newSeverityFixture(t)
	report := func(m *images.Manifest, support scan.Support) *images.Manifest {
		_, err := f.scans.Put(t.Context(), repository, m.Digest, &scan.Report{Scanner: "trivy", System: scan.System{Name: "fedora 43", Support: support}})
		require.NoError(t, err)
		return m
	}
	tolerated := func() []string {
		names, err := f.Unsupported(t.Context())
		require.NoError(t, err)
		return names
	}
	f.scanned(f.image()) // A report without a system starts no period.
	old := f.image()
	report(f.image(), scan.NoWarning)
	recent := report(f.image(), scan.Unsupported)
	require.Empty(t, tolerated())

	const reason = "has the system fedora 43, which the scanner does not support"
	require.Contains(t, f.verdict(recent), "refused: it "+reason, "although no other report has called a system unsupported")
	require.Empty(t, f.verdict(report(old, scan.Unsupported)))
	require.Empty(t, f.verdict(f.index(old)))
	require.Equal(t, []string{repository + "@" + string(old.Digest)}, tolerated())
	for _, support := range []scan.Support{scan.NoWarning, scan.Ended, scan.Unchecked} {
		require.Empty(t, f.verdict(report(f.image(), support)), support)
	}

	again := f.put(old.Content)
	require.True(t, again.Pushed.After(recent.Pushed))
	require.Empty(t, f.verdict(again), "a repeated push must not stop an image that runs")
	require.Empty(t, f.verdict(f.index(f.put(old.Content))))
	require.Len(t, tolerated(), 1)

	both := f.index(old, recent)
	require.Contains(t, f.verdict(both), reason)
	f.rule.Exceptions = []policy.Exception{{ID: string(both.Digest), Until: time.Now().Add(day)}}
	f.reload()
	require.Empty(t, f.verdict(both))
	require.Empty(t, f.verdict(recent))
	require.Empty(t, tolerated())
}
