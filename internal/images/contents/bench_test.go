package contents

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func heapSize() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // The second cycle empties the pools.
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// BenchmarkTable measures one repository of 10,000 images. Run it with -benchtime 5x.
func BenchmarkTable(b *testing.B) {
	const n = 10_000
	s, _ := openNode(b)
	var seed atomic.Uint64
	push := func(repository string) {
		i := seed.Add(1)
		imagestest.PutImage(b, s, repository, i, fmt.Sprint("v", i))
	}
	for range n {
		push("app")
	}
	b.Run("first scan", func(b *testing.B) {
		for b.Loop() {
			scanned(b, s, 0)
		}
		c := scanned(b, s, 0)
		with := heapSize()
		runtime.KeepAlive(c)
		b.ReportMetric((with-heapSize())/n, "B/image")
	})
	b.Run("push and scan", func(b *testing.B) {
		c := scanned(b, s, 0)
		for b.Loop() {
			push("app")
			require.NoError(b, c.Scan(b.Context()))
		}
	})
	b.Run("first scan beside 24 clients", func(b *testing.B) {
		var clients sync.WaitGroup
		defer clients.Wait()
		ctx, cancel := context.WithCancel(b.Context())
		defer cancel()
		for range 24 {
			clients.Go(func() {
				for ctx.Err() == nil {
					push("other")
				}
			})
		}
		for b.Loop() {
			require.NoError(b, New(s, Options{Need: needNothing}).scanRepository(ctx, &repository{name: "app"}))
		}
	})
}
