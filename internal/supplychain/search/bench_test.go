//go:build unix

package search

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

var benchImages = flag.Int("images", 10_000, "the number of images in the benchmarks")

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// fill pushes and scans repositories with 50 tagged images each. An image has 200 packages from one
// of 100 base images, 200 packages that are drawn from 200,000, and 20 findings.
func (f *fixture) fill(imageCount int) {
	ctx, random := f.t.Context(), rand.New(rand.NewPCG(1, 2))
	for n := range imageCount / 50 {
		repository := fmt.Sprintf("team-%d/service-%d", n%40, n)
		var packages []string
		var findings []scan.Finding
		for i := range 200 {
			library := random.IntN(200_000)
			packages = append(packages, fmt.Sprintf("libbase%d=1.%d-1", i, n%100), fmt.Sprintf("org.example:library-%d=2.%d.0", library/10, library%10))
		}
		for i := range 20 {
			findings = append(findings, scan.Finding{ID: fmt.Sprint("CVE-2026-", n%100*20+i), Package: fmt.Sprint("libbase", i), Version: fmt.Sprintf("1.%d-1", n%100)})
		}
		config := imagestest.PutBlob(f.t, f.images, repository, []byte(`{"os":"linux"}`))
		var digests []digest.Digest
		for i := range 50 {
			tag := fmt.Sprint("1.", i)
			content := imagestest.Image(f.t, config, func(m *v1.Manifest) { m.Annotations = map[string]string{"name": repository + tag} })
			m := imagestest.Put(f.t, f.images, repository, content, tag)
			digests = append(digests, m.Digest)
		}
		// Copying one result is faster than storing 50, and the index reads and keeps each copy
		// separately.
		f.scan(repository, digests[0], packages, findings...)
		rec, err := f.records.Read(ctx, db.ScanKey(repository, digests[0]))
		require.NoError(f.t, err)
		for _, d := range digests[1:] {
			rec.Name = db.ScanKey(repository, d)
			require.NoError(f.t, f.records.Write(ctx, rec))
			require.NoError(f.t, f.records.Append(ctx, db.ScansList(repository), format.Add(db.PackDigest(d), rec.Timestamp)))
		}
	}
}

// BenchmarkSearch measures the CPU time of searches, and the memory and the CPU time for building
// the index. Like Elliptics groups, its storage has no revisions, so each search reads all lists.
//
//	go test ./internal/supplychain/search -run '^$' -bench Search -benchtime 5x -images 100000
func BenchmarkSearch(b *testing.B) {
	f := newFixture(b, Options{Wait: time.Hour})
	f.fill(*benchImages)
	heap, cpu := liveHeap(), cpuTime(b)
	require.Equal(b, *benchImages, f.search("nothing").Coverage.WithPackages)
	build, memory := cpuTime(b)-cpu, liveHeap()-heap
	b.Run("overview", func(b *testing.B) { benchmarkOverview(b, f) })
	for _, text := range []string{"library-1234", "libbase", "CVE-2026-7", "1.49"} {
		b.Run(text, func(b *testing.B) {
			cpu, hits := cpuTime(b), 0
			for b.Loop() {
				hits = f.search(text).HitCount
			}
			require.NotZero(b, hits)
			b.ReportMetric((cpuTime(b)-cpu).Seconds()/float64(b.N), "cpu-s/op")
			b.ReportMetric(float64(hits), "hits")
			b.ReportMetric(build.Seconds(), "build-cpu-s")
			b.ReportMetric(memory/(1<<20), "index-MiB")
		})
	}
}

// benchmarkOverview measures the overview while every twentieth image runs.
func benchmarkOverview(b *testing.B, f *fixture) {
	report := running.Report{Environment: "production"}
	for i := 0; i < *benchImages; i += 20 {
		repository := fmt.Sprintf("team-%d/service-%d", i/50%40, i/50)
		report.Images = append(report.Images, running.Image{Repository: repository, Reference: fmt.Sprint("1.", i%50)})
	}
	require.NoError(b, running.Replace(b.Context(), f.images, report))
	cpu := cpuTime(b)
	for b.Loop() {
		environments, err := running.Read(b.Context(), f.images)
		require.NoError(b, err)
		o, err := f.Overview(b.Context(), func(string) bool { return true }, environments)
		require.NoError(b, err)
		require.Equal(b, *benchImages, o.Coverage.Scanned)
		require.Len(b, report.Images, o.Running)
	}
	b.ReportMetric((cpuTime(b)-cpu).Seconds()/float64(b.N), "cpu-s/op")
}

// BenchmarkRebuilds lists what needs a rebuild after 25 patches of the base of all images.
func BenchmarkRebuilds(b *testing.B) {
	const patches, perRepository = 25, 50
	f := newFixture(b, Options{Wait: time.Hour})
	push := func(repository, tag string, layers ...string) digest.Digest {
		var config v1.Image
		for _, layer := range layers {
			config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromString(layer))
		}
		content, err := json.Marshal(config)
		require.NoError(b, err)
		return imagestest.Put(b, f.images, repository, imagestest.Image(b, imagestest.PutBlob(b, f.images, repository, content), nil), tag).Digest
	}
	base := images.ImageRef{Repository: "os", Tag: "1"}
	for i := range patches + 1 {
		base.Digest = push("os", "1", fmt.Sprint("os ", i))
	}
	for i := range *benchImages {
		push(fmt.Sprint("app-", i/perRepository), fmt.Sprint(i), fmt.Sprint("os ", i%patches), "runtime", fmt.Sprint("app ", i))
	}
	f.search("nothing")
	cpu := cpuTime(b)
	for b.Loop() {
		found, err := f.Rebuilds(b.Context(), base, "", everything)
		require.NoError(b, err)
		require.Equal(b, *benchImages, found.Count)
	}
	b.ReportMetric((cpuTime(b)-cpu).Seconds()/float64(b.N), "cpu-s/op")
}
