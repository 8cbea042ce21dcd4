package images_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// slowStore times out in its fifth write, and in every write that overlaps with another.
type slowStore struct {
	kv.Store
	writes, running atomic.Int32
}

func (s *slowStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	defer s.running.Add(-1)
	if s.running.Add(1) > 1 || s.writes.Add(1) == 5 {
		return wire.ErrTimeout
	}
	return s.Store.Write(ctx, group, key, w)
}

func TestLoaderDoesNotOverloadSlowStorage(t *testing.T) {
	const workers, each = 16, 500
	s := imagestest.NewStore(t, &slowStore{Store: kvtest.NewMem(1)}, db.Options{})
	l := s.NewLoader()
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := range each {
				assert.NoError(t, l.AddEntry(t.Context(), db.FixesList, format.Add(fmt.Sprint(w, "-", i), l.Timestamp(0))))
			}
		})
	}
	wg.Wait()
	require.NoError(t, l.Flush(t.Context()))
	list, err := s.DB().Records().List(t.Context(), db.FixesList)
	require.NoError(t, err)
	require.Equal(t, workers*each, list.Len())
}

// A load counts what the original pushes counted, even above the quota, and even if it is repeated.
func TestLoaderFillsLedgers(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		const repository = "team/a"
		rules := imagestest.Quota(policy.Quota{Name: "q", Prefix: "team", Tags: 1})
		original := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
		first := imagestest.PutImage(t, original, repository, 1, "v0")
		second := imagestest.PutImage(t, original, repository, 2, "v1")
		index := imagestest.PutIndex(t, original, repository, "v2", first, second)
		original.SetRules(rules)

		s := imagestest.NewStore(t, groups, db.Options{})
		exists := func(digest.Digest) bool { return true }
		for range 2 {
			l := s.NewLoader()
			l.Quotas = rules
			r, err := l.Repository(repository)
			require.NoError(t, err)
			for i, m := range []*db.Manifest{first, second, index} {
				loaded, err := l.ParseLoaded(m.Digest, m.Content, m.MediaType)
				require.NoError(t, err)
				if m != index {
					config, layer := loaded.Document.References[0], loaded.Document.References[1]
					imagestest.PutBlob(t, s, repository, imagestest.ReadBlob(t, original, repository, config.Digest))
					loaded.Evicted[layer.Digest] = &format.Evicted{Size: layer.Size}
				}
				require.NoError(t, r.AddManifest(t.Context(), loaded))
				require.NoError(t, r.AddTag(t.Context(), fmt.Sprint("v", i), []images.TagChange{{Digest: m.Digest}}, images.TagTimes{}, exists))
			}
			require.NoError(t, r.AddTag(t.Context(), "deleted", []images.TagChange{{}, {Digest: first.Digest}}, images.TagTimes{}, exists))
			require.NoError(t, l.Flush(t.Context()))

			counted, err := db.NewLedgers(s.Records(), nil).Used(t.Context(), "ledger:team/")
			require.NoError(t, err)
			require.Equal(t, quotaUsed(t, original), counted)
		}
	})
}
