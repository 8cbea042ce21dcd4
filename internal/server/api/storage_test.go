package api

import (
	"context"
	"crypto/sha512"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// faulty is an in-memory image store that fails on demand.
type faulty struct {
	ImageStore
	group *group

	mu      sync.Mutex
	fail    error // if not nil, lookups return this error
	readErr error // blob reads fail with this error after readMax bytes
	readMax int64
	read    int64 // the number of blob bytes read
}

func newFaulty(t *testing.T) *faulty {
	g := &group{values: map[string]value{}}
	s := imagestest.Open(t, g, store.Options{ChunkSize: 4 << 20}, images.Options{})
	return &faulty{ImageStore: s, group: g}
}

func (f *faulty) RequestBlob(ctx context.Context, r images.BlobRequest) (*images.Blob, error) {
	if f.fail != nil {
		return nil, f.fail
	}
	return f.ImageStore.RequestBlob(ctx, r)
}

func (f *faulty) Tags(ctx context.Context, repository, after string, n int) ([]string, bool, error) {
	if f.fail != nil {
		return nil, false, f.fail
	}
	return f.ImageStore.Tags(ctx, repository, after, n)
}

func (f *faulty) PutManifest(ctx context.Context, repository string, put images.PutManifest) (*images.Manifest, error) {
	if f.fail != nil {
		return nil, f.fail
	}
	return f.ImageStore.PutManifest(ctx, repository, put)
}

func (f *faulty) SharedSecret(ctx context.Context) ([]byte, error) {
	if f.fail != nil {
		return nil, f.fail
	}
	return []byte("0123456789abcdef0123456789abcdef"), nil // all test stores share this secret
}

func (f *faulty) open(b *images.Blob, ctx context.Context, r images.RangeRequest) images.BlobReader {
	return &faultyReader{BlobReader: b.Open(ctx, r), f: f}
}

type faultyReader struct {
	images.BlobReader
	f *faulty
}

func (r *faultyReader) WriteTo(w io.Writer) (int64, error) {
	return r.BlobReader.WriteTo(writerFunc(func(p []byte) (int, error) {
		r.f.mu.Lock()
		left := r.f.readMax - r.f.read
		err := r.f.readErr
		r.f.read += int64(len(p))
		r.f.mu.Unlock()
		if err == nil || left >= int64(len(p)) {
			return w.Write(p)
		}
		n := 0
		if left > 0 {
			n, _ = w.Write(p[:left])
		}
		return n, err
	}))
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// group is one group in memory.
type group struct {
	kv.KeysOnly
	mu     sync.Mutex
	values map[string]value
	ops    atomic.Int64
	bytes  atomic.Int64 // the number of bytes read
}

type value struct {
	data []byte
	ts   format.Timestamp
}

func (g *group) Groups() []uint32 { return []uint32{1} }

func (g *group) Read(ctx context.Context, _ uint32, key string, offset, size uint64) (kv.Value, error) {
	g.ops.Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	v, ok := g.values[key]
	switch {
	case ctx.Err() != nil:
		return kv.Value{}, ctx.Err()
	case !ok:
		return kv.Value{}, wire.ErrNotFound
	case offset >= uint64(len(v.data)):
		return kv.Value{}, wire.ErrTooBig
	}
	data := v.data[offset:]
	if size > 0 && size < uint64(len(data)) {
		data = data[:size]
	}
	g.bytes.Add(int64(len(data)))
	return kv.NewValue(slices.Clone(data), uint64(len(v.data)), nil), nil
}

func (g *group) Write(_ context.Context, _ uint32, key string, w kv.Write) error {
	g.ops.Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	old, ok := g.values[key]
	if ok && (w.IfNotNewer && old.ts > w.Timestamp || w.IfSum != nil && sha512.Sum512(old.data) != *w.IfSum) {
		return wire.ErrConflict
	}
	data := slices.Concat(w.Data...)
	if w.Append {
		data = append(slices.Clone(old.data), data...)
	}
	g.values[key] = value{data, w.Timestamp}
	return nil
}

func (g *group) Remove(_ context.Context, _ uint32, key string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.values[key]; !ok {
		return wire.ErrNotFound
	}
	delete(g.values, key)
	return nil
}
