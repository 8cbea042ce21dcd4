package gc_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestAllTagsExistAgreesWithSingleReads(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s, random := imagestest.NewStore(t, groups, db.Options{}), rand.New(rand.NewPCG(1, 2))
		var reviews []db.Review
		for range 40 {
			repository, tag := fmt.Sprint("app", random.IntN(5)), fmt.Sprint(random.IntN(4))
			m := imagestest.PutImage(t, s, repository, random.Uint64N(6), tag)
			reviews = append(reviews, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: m.Digest})
			if random.IntN(4) == 0 {
				require.NoError(t, imagestest.DeleteTag(t.Context(), s, repository, tag, ""))
			}
		}
		got := s.DB().AllTagsExist(t.Context(), reviews)
		require.Subset(t, got, []bool{false, true})
		for i, review := range reviews {
			names, err := s.DB().TagsEverSet(t.Context(), review.Repository, review.Digest)
			require.NoError(t, err)
			want := true
			for _, name := range names {
				tag, err := s.DB().ReadTag(t.Context(), review.Repository, name)
				require.NoError(t, err)
				want = want && tag.Digest != ""
			}
			require.Equal(t, want, got[i])
		}
	})
}
