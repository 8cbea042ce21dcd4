package web

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

var costImages = flag.Int("images", 600, "`number` of images of TestCostOfPages; at least 600")

// countingStore counts reads. A batch is one request.
type countingStore struct {
	*kvtest.Mem
	keys, requests atomic.Int64
}

func (c *countingStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	c.keys.Add(1)
	c.requests.Add(1)
	return c.Mem.Read(ctx, group, key, offset, size)
}

func (c *countingStore) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	c.keys.Add(int64(len(parts)))
	c.requests.Add(1)
	kv.SendEach(ctx, c.Mem, group, parts)
}

// The same limits hold for any number of images.
func TestCostOfPages(t *testing.T) {
	longtest.Skip(t)
	now := time.Now()
	const interval = 30 * time.Second                                                                                       // between pushes
	s := newSiteOfAge(t, time.Duration(*costImages)*interval, func(o *Options) { o.Now = func() time.Time { return now } }) // No report expires.
	for i := range *costImages {
		s.ago.Store(int64(*costImages-1-i) * int64(interval))
		repository := fmt.Sprint("team/app", i%100)
		if i%3 == 0 {
			repository = "large"
		}
		s.image(repository, "ci", amd64, []string{"ADD", "COPY"}, [][]byte{[]byte("base"), fmt.Append(nil, i)}, fmt.Sprint("1.0.", i), "latest")
	}
	measure := func(name string, read func()) (keys, requests int64) {
		s.storage.keys.Store(0)
		s.storage.requests.Store(0)
		read()
		keys, requests = s.storage.keys.Load(), s.storage.requests.Load()
		t.Logf("%s: %d keys in %d requests", name, keys, requests)
		return keys, requests
	}
	measure("catalog", func() { require.NoError(t, s.handler.reports.Catalog.Names.Get(t.Context(), time.Hour).Err) })
	measure("space", func() { require.NoError(t, s.handler.reports.Space.Get(t.Context(), time.Hour).Err) })
	measure("deleted", func() { require.NoError(t, s.handler.reports.Deleted.Get(t.Context(), time.Hour).Err) })
	for _, page := range []struct {
		path           string
		keys, requests int64
	}{
		{"/ui/", 55, 55},
		{"/ui/repository/large", 165, 66},
		{"/ui/image/large:latest", 200, 25},
	} {
		get := func() { s.expect(http.StatusOK, page.path) }
		measure(page.path+", first view", get)
		keys, requests := measure(page.path, get)
		assert.LessOrEqual(t, keys, page.keys, page.path)
		assert.LessOrEqual(t, requests, page.requests, page.path)
	}
}
