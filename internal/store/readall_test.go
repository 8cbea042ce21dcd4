package store_test

import (
	"context"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A caller would mistake an empty result for records that do not exist.
func TestCanceledReadAllFailsOrReturnsEveryRecord(t *testing.T) {
	records, err := store.New(kvtest.NewMem(1), store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	for i := range 2000 {
		ctx, cancel := context.WithCancel(t.Context())
		if i%2 == 0 {
			cancel()
		}
		go func() { runtime.Gosched(); cancel() }()
		if found, err := records.ReadAll(ctx, "a", "b", "c"); err == nil {
			require.Len(t, found, 3)
		}
	}
}

func TestEachRecordReadsLargeRecordsOneAtATime(t *testing.T) {
	records, err := store.New(kvtest.NewMem(1, 2, 3), store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	write := func(name string, size int) {
		rec := &format.Record{State: format.StateLive, Name: name, Timestamp: records.Now(), Attrs: map[string][]byte{"a": make([]byte, size)}}
		require.NoError(t, records.Write(t.Context(), rec))
	}
	names := []string{"first", "large", "small"}
	for i, size := range []int{1, 100_000, 1} {
		write(names[i], size)
	}
	var sizes []int
	require.NoError(t, records.EachRecord(t.Context(), names, func(_ int, rec *format.Record) error {
		sizes = append(sizes, len(rec.Attrs["a"]))
		// Only a record that was not read with the batch shows these later versions.
		write("large", 100_001)
		write("small", 2)
		return nil
	}))
	require.Equal(t, []int{1, 100_001, 1}, sizes)
}
