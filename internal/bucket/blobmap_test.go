package bucket

import (
	"maps"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

func TestBlobMapMatchesAMap(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var m blobMap[int]
	model := make(map[blobKey]int)
	for i := range 2000 {
		key := blobKey{sum: [32]byte{0: byte(r.IntN(3)), 31: byte(r.IntN(3))}, length: 32 << r.IntN(2)}
		value, found := m.get(key)
		want, exists := model[key]
		require.Equal(t, exists, found)
		require.Equal(t, want, value)
		if r.IntN(2) == 0 {
			m.set(key, i)
			model[key] = i
		} else {
			m.delete(key)
			delete(model, key)
		}
		require.Equal(t, model, maps.Collect(m.all))
		require.Len(t, model, m.count)
	}
}

func TestUploadKeepsItsDigest(t *testing.T) {
	for _, d := range []digest.Digest{digest.FromString("blob"), digest.SHA512.FromString("blob")} {
		require.Equal(t, d, newUpload(d, 4, 1).digest())
	}
}

func BenchmarkInventory(b *testing.B) {
	const blobs = 2_000_000
	for b.Loop() {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		var m blobMap[blobObject]
		random := rand.NewChaCha8([32]byte{})
		for range blobs {
			var key blobKey
			random.Read(key.sum[:])
			m.set(key, blobObject{})
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		runtime.KeepAlive(m)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/blobs, "B/blob")
	}
}
