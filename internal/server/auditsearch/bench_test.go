package auditsearch

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"testing"
	"time"
	"uuid"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

const (
	hosts        = 1200
	sampleImages = 2000
)

var sampleDigests = func() (list []digest.Digest) {
	for i := range sampleImages {
		list = append(list, digest.FromString(fmt.Sprint(i)))
	}
	return list
}()

func repositoryOf(image int) string {
	return fmt.Sprintf("teams/team%d/service%d", image%50, image%400)
}

func sampleRecord(action string, at time.Time, host, image int) access.Record {
	return access.Record{
		Time: at, Action: action, User: fmt.Sprint("robot:cluster", host%20), Token: fmt.Sprintf("%016x", host%20+1<<60),
		Client: fmt.Sprintf("10.0.%d.%d", host/250, host%250), Request: uuid.NewV4().String(), Rule: "clusters",
		Repository: repositoryOf(image), Tags: []string{fmt.Sprint("1.", image)}, Digest: sampleDigests[image],
	}
}

// fill returns a compressed trail of the past days, and its size in bytes.
func fill(b *testing.B, action string, days, perDay int) (_ *Searcher, size int64) {
	dir := trail.Dir{Path: filepath.Join(b.TempDir(), "audit")}
	w := trail.NewWriter(dir, "", func() bool { return false })
	random := rand.New(rand.NewPCG(1, 0))
	first := time.Now().Truncate(24*time.Hour).AddDate(0, 0, -days-1)
	for i := range days * perDay {
		at := first.Add(time.Duration(i)*(24*time.Hour/time.Duration(perDay)) + time.Duration(random.IntN(1e9)))
		r := sampleRecord(action, at, random.IntN(hosts), random.IntN(sampleImages))
		if action == access.Push {
			r.Digest = digest.FromString(r.Request)
		}
		w.Record(r)
		if i%5000 == 0 && action == access.Pull { // A listing writes the waiting pulls.
			_, _ = w.List(b.Context())
		}
	}
	require.NoError(b, w.Close())
	k := trail.Keeper{Writer: w, Keep: 400 * 24 * time.Hour, IsPaused: func(context.Context) bool { return false }, Logger: slog.New(slog.DiscardHandler)}
	require.NoError(b, k.Tidy(b.Context()))
	require.NoError(b, filepath.WalkDir(dir.Path, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		size += info.Size()
		return err
	}))
	return &Searcher{Places: func() []trail.Place { return []trail.Place{{Source: dir}} }}, size
}

// BenchmarkPulledBy searches 30 days of 40,000 pulls, and extrapolates the size of a year.
func BenchmarkPulledBy(b *testing.B) {
	s, size := fill(b, access.Pull, 30, 40_000)
	forms := map[digest.Digest]bool{sampleDigests[7]: true, sampleDigests[8]: false, sampleDigests[9]: false}
	for b.Loop() {
		pullers, found, err := s.PulledBy(b.Context(), PullQuery{IsIndex: forms, Visible: func(string) bool { return true }, IsDetailed: true})
		require.NoError(b, err)
		require.Greater(b, len(pullers), 100)
		require.Empty(b, found.Gaps)
		require.Zero(b, found.Coverage.Next)
	}
	b.ReportMetric(float64(size)*365/30/(1<<20), "MiB/year")
}

// BenchmarkSearchOfYear looks for one host's pushes of one tag in a year of 5,000 changes a day.
func BenchmarkSearchOfYear(b *testing.B) {
	s, _ := fill(b, access.Push, 365, 5000)
	for b.Loop() {
		q := Query{Words: []string{repositoryOf(1999) + ":1.1999", "10.0.4.199"}, Limit: 100}
		for more := true; more; more = !q.Before.IsZero() { // A slow machine needs several requests.
			found, err := s.Search(b.Context(), q)
			require.NoError(b, err)
			require.Empty(b, found.Gaps)
			q.Before = found.Coverage.Next
		}
	}
}

// BenchmarkDownload shows that the time for each record does not grow with the records of a day.
func BenchmarkDownload(b *testing.B) {
	for _, records := range []int{40_000, 400_000} {
		b.Run(fmt.Sprint(records), func(b *testing.B) {
			s, _ := fill(b, access.Pull, 1, records)
			search := func(q Query) (Found, error) { return s.Search(b.Context(), q) }
			for b.Loop() {
				lines := 0
				count := func(entries []trail.Entry) error { lines += len(entries); return nil }
				require.NoError(b, s.Download(Query{Words: []string{"robot"}}, search, count))
				require.Greater(b, lines, records*9/10) // Repeated pulls are not recorded.
			}
		})
	}
}

// BenchmarkStorm reports the largest live heap while 1,200 hosts each pull 100 manifests.
func BenchmarkStorm(b *testing.B) {
	liveHeap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc) / (1 << 20)
	}
	most := 0.0
	for b.Loop() {
		before := liveHeap()
		w := trail.NewWriter(trail.Dir{Path: filepath.Join(b.TempDir(), "audit")}, "", func() bool { return false })
		for image := range 100 {
			for host := range hosts {
				w.Record(sampleRecord(access.Pull, time.Now(), host, image))
			}
			most = max(most, liveHeap()-before)
		}
		require.Empty(b, w.Problems())
		require.NoError(b, w.Close())
	}
	b.ReportMetric(most, "MiB")
}
