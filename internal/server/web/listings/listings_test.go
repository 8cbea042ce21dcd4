package listings

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var errDisk = errors.New("the disk failed")

// fixture is a Cache whose storage needs a second for each entry of a layer.
type fixture struct {
	*Cache
	t            *testing.T
	opened, open atomic.Int64
	isBroken     atomic.Bool
}

func run(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Cache: New(rootfs.Limits{Entries: 100, NameBytes: 4 << 10, Window: 1 << 20}), t: t}
		defer f.Close()
		test(f)
	})
}

type slowReader struct {
	*fixture
	io.WriterTo
	ctx     context.Context
	content io.Reader
}

func (r slowReader) Read(p []byte) (int, error) {
	select {
	case <-time.After(time.Second):
	case <-r.ctx.Done():
		return 0, r.ctx.Err()
	}
	if r.isBroken.Load() {
		return 0, errDisk
	}
	return r.content.Read(p[:min(len(p), 512)])
}

func (r slowReader) Close() error {
	r.open.Add(-1)
	return nil
}

func (f *fixture) layer(name string, entries int) *images.Blob {
	var files []string
	for i := range entries {
		files = append(files, fmt.Sprint(name, "-", i), "")
	}
	content := registrytest.Tar(files...)
	return images.NewBlob(digest.FromBytes(content), int64(len(content)), func(ctx context.Context, _ images.RangeRequest) images.BlobReader {
		f.opened.Add(1)
		assert.LessOrEqual(f.t, f.open.Add(1), int64(concurrentReads))
		return slowReader{fixture: f, ctx: ctx, content: bytes.NewReader(content)}
	})
}

func (f *fixture) count(wait time.Duration, layers ...*images.Blob) (files int, err error) {
	err = f.Use(f.t.Context(), wait, [][]*images.Blob{layers}, func(merged *Merged) error {
		files = len(merged.Images[0].Files)
		return nil
	})
	return files, err
}

func TestReloadsShareOneRead(t *testing.T) {
	run(t, func(f *fixture) {
		layers := []*images.Blob{f.layer("a", 30), f.layer("b", 20), f.layer("c", 20)}
		var done int64
		for {
			files, err := f.count(time.Second, layers...)
			progress, isUnfinished := errors.AsType[*Progress](err)
			if !isUnfinished {
				require.NoError(f.t, err)
				require.Equal(f.t, 70, files)
				break
			}
			require.GreaterOrEqual(f.t, progress.Done, done)
			done = progress.Done
			time.Sleep(linger / 2)
		}
		require.Positive(f.t, done)
		time.Sleep(time.Hour)
		_, err := f.count(0, layers...)
		require.NoError(f.t, err)
		require.EqualValues(f.t, 3, f.opened.Load())
	})
}

func TestWorkStopsAfterTheLastViewer(t *testing.T) {
	run(t, func(f *fixture) {
		_, err := f.count(time.Second, f.layer("a", 30), f.layer("b", 30), f.layer("c", 30))
		require.ErrorAs(f.t, err, new(*Progress))
		time.Sleep(linger)
		synctest.Wait()
		require.Zero(f.t, f.open.Load())
		require.Empty(f.t, f.reads)
		require.Zero(f.t, f.memory)
	})
}

func TestOnlyRefusalsAreRemembered(t *testing.T) {
	run(t, func(f *fixture) {
		for range 2 {
			_, err := f.count(time.Hour, f.layer("large", 101))
			require.ErrorContains(f.t, err, "more than 100 entries")
		}
		require.EqualValues(f.t, 1, f.opened.Load())
		_, err := f.count(time.Hour, f.layer("a", 40), f.layer("b", 40), f.layer("c", 40))
		require.ErrorContains(f.t, err, "more than 100 entries", "the limit is for the whole image")

		layer := f.layer("d", 5)
		_, err = f.count(time.Second, layer)
		require.ErrorAs(f.t, err, new(*Progress))
		f.isBroken.Store(true)
		time.Sleep(linger / 2)
		f.isBroken.Store(false)
		_, err = f.count(time.Second, layer)
		require.ErrorIs(f.t, err, errDisk, "a failure between two reloads is shown")
		time.Sleep(linger)
		_, err = f.count(time.Hour, layer)
		require.NoError(f.t, err)
	})
}

func TestMergedImagesAreReused(t *testing.T) {
	run(t, func(f *fixture) {
		merge := func(layers ...[]*images.Blob) (merged *Merged) {
			require.NoError(f.t, f.Use(f.t.Context(), time.Hour, layers, func(m *Merged) error {
				merged = m
				return nil
			}))
			return merged
		}
		a, b := f.layer("a", 5), f.layer("b", 5)
		image := merge([]*images.Blob{a, b})
		comparison := merge([]*images.Blob{a}, []*images.Blob{b})
		require.Len(f.t, comparison.Comparison.Changes, 10)
		require.Same(f.t, image, merge([]*images.Blob{a, b}))
		require.Same(f.t, comparison, merge([]*images.Blob{a}, []*images.Blob{b}))
		require.NotSame(f.t, image, merge([]*images.Blob{b, a}))
	})
}

// The memory holds only one of the comparisons. Scripts wait, and browsers reload.
func TestConcurrentComparisonsAllFinish(t *testing.T) {
	for _, wait := range []time.Duration{time.Hour, time.Second} {
		run(t, func(f *fixture) {
			deadline := time.Now().Add(time.Hour)
			var wg sync.WaitGroup
			for viewer := range 4 {
				layers := make([][]*images.Blob, 2)
				for i := range 4 {
					layers[i%2] = append(layers[i%2], f.layer(fmt.Sprint(viewer, i), 22))
				}
				wg.Go(func() {
					// The reads of different viewers alternate.
					for _, layer := range slices.Concat(layers...) {
						_, _ = f.count(time.Second, layer)
					}
					var err error = new(Progress)
					for errors.As(err, new(*Progress)) && time.Now().Before(deadline) {
						err = f.Use(f.t.Context(), wait, layers, func(m *Merged) error {
							assert.Len(f.t, m.Comparison.Changes, 88)
							return nil
						})
					}
					assert.NoError(f.t, err)
				})
			}
			wg.Wait()
		})
	}
}

func TestComparisonThatCannotFitIsRefused(t *testing.T) {
	run(t, func(f *fixture) {
		start := time.Now()
		err := f.Use(f.t.Context(), time.Hour, [][]*images.Blob{{f.layer("a", 90)}, {f.layer("b", 90)}}, nil)
		require.ErrorContains(f.t, err, "too many files for the registry's memory")
		require.Less(f.t, time.Since(start), 90*time.Second, "the clock is simulated")
	})
}

// Viewers that come and go get right results, and leave the accounts of the memory balanced.
func TestConcurrentViewers(t *testing.T) {
	seedtest.Run(t, "seed", 0, 20, func(t *testing.T, seed uint64) {
		run(t, func(f *fixture) {
			var wg sync.WaitGroup
			var succeeded atomic.Int64
			for viewer := range uint64(4) {
				wg.Go(func() {
					random := rand.New(rand.NewPCG(seed, viewer))
					for range 20 {
						base, top := 10+random.IntN(4), 20+random.IntN(10)
						files, err := f.count(time.Duration(random.IntN(90))*time.Second, f.layer("base", base), f.layer("top", top))
						if err == nil {
							succeeded.Add(1)
							assert.Equal(f.t, base+top, files)
						} else {
							assert.ErrorAs(f.t, err, new(*Progress))
						}
						time.Sleep(time.Duration(random.IntN(20)) * time.Second)
					}
				})
			}
			wg.Wait()
			time.Sleep(linger)
			synctest.Wait()
			var memory int64
			for _, r := range f.reads {
				memory += r.memory
			}
			for _, m := range f.merged {
				memory += m.memory
				for _, r := range m.reads {
					require.Same(f.t, r, f.reads[r.digest], "no merged image retains an evicted listing")
				}
			}
			require.Empty(f.t, f.jobs)
			require.Positive(f.t, succeeded.Load())
			require.Equal(f.t, len(f.reads), f.unused.Len())
			require.Equal(f.t, memory, f.memory)
			require.LessOrEqual(f.t, memory, f.capacity)
		})
	})
}
