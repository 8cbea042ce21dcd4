//go:build unix

package fsck

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const (
	imagesPerDay   = 20
	imagesRetained = 200
)

// BenchmarkHistory shows what deleted images leave behind while a retention rule holds the number
// of images constant. Run it with -benchtime 1x.
func BenchmarkHistory(b *testing.B) {
	for _, days := range []int{30, 365} {
		b.Run(fmt.Sprint("days=", days), func(b *testing.B) { benchmarkHistory(b, days) })
	}
}

func benchmarkHistory(b *testing.B, days int) {
	parameters := config.Parameters{Driver: config.Driver{Groups: []uint32{1}}, Embedded: b.TempDir()}
	storage, err := backend.Open(b.Context(), parameters, slog.New(slog.DiscardHandler))
	require.NoError(b, err)
	defer func() { require.NoError(b, storage.Close()) }()

	// The simulated history ends now, because fsck uses the real clock.
	var daysLeft atomic.Int64
	daysLeft.Store(int64(days))
	now := func() time.Time { return time.Now().Add(-time.Duration(daysLeft.Load()) * imagestest.Day) }
	timescale.Epoch = now()
	defer imagestest.StartEpochNow()
	records, err := store.New(storage.Store().Groups().Store, store.Options{Now: now})
	require.NoError(b, err)
	defer func() { require.NoError(b, records.Close()) }()
	rules := &policy.Rules{
		Quotas:    []policy.Quota{{Name: "team", Prefix: "team", Bytes: 1 << 40}},
		Retention: []policy.Retention{{Name: "builds", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: imagesRetained}},
	}
	registry, err := images.New(records, images.Options{Now: now, Rules: rules})
	require.NoError(b, err)
	for day := range days {
		for n := day * imagesPerDay; n < (day+1)*imagesPerDay; n++ {
			imagestest.PutImage(b, registry, "team/app", uint64(n), fmt.Sprint("build-", n))
		}
		daysLeft.Add(-1)
		_, err := gc.New(registry, gc.Options{}).Collect(b.Context(), gc.CollectOptions{Stage: func(gc.Stage) {}, Expired: func(gc.Expired) {}})
		require.NoError(b, err)
	}
	tags, _, err := registry.Tags(b.Context(), "team/app", "", 2*imagesRetained)
	require.NoError(b, err)
	require.Len(b, tags, imagesRetained)

	b.ReportMetric(float64(storage.Node.Stores()[0].LiveBytes)/(1<<20), "live-MiB")
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	runtime.KeepAlive(registry)
	b.ReportMetric(float64(memory.HeapAlloc)/(1<<20), "heap-MiB")
	before := cpuSeconds(b)
	report, err := Fsck(b.Context(), storage, Options{DryRun: true, Images: images.Options{Rules: rules}})
	require.NoError(b, err)
	b.ReportMetric(cpuSeconds(b)-before, "fsck-CPU-s")
	b.ReportMetric(float64(report.Records), "records")
	require.Empty(b, report.Problems)
}

func cpuSeconds(b *testing.B) float64 {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
