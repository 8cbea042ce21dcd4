package usage_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestOverlappingBatchesAgreeWithSingleRepositories(t *testing.T) {
	longtest.Skip(t)
	s, random := imagestest.NewStore(t, kvtest.NewMem(1), db.Options{}), rand.New(rand.NewPCG(1, 2))
	const repositories = 2*store.BulkReads + 10
	for i := range repositories {
		imagestest.PutImage(t, s, fmt.Sprint("app", i), random.Uint64N(50), "1")
		imagestest.PutImage(t, s, fmt.Sprint("app", random.IntN(i+1)), random.Uint64N(50), fmt.Sprint(random.IntN(3)))
	}
	list, _, err := usage.New(s).Space(t.Context(), "", false)
	require.NoError(t, err)
	require.Len(t, list, repositories)
	names := make([]string, len(list))
	for i, got := range list {
		names[i] = got.Repository
		want, err := s.Usage(t.Context(), got.Repository, 1000)
		require.NoError(t, err)
		require.Equal(t, usage.Space{Repository: got.Repository, Tags: want.Tags, Manifests: want.Manifests, Bytes: want.Bytes, Unique: -1}, got)
	}
	require.IsIncreasing(t, names)
}
