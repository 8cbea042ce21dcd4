package web

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestPagesShowTheOriginalPushOfAnImportedTag(t *testing.T) {
	s := newSite(t)
	original := time.Date(2025, time.March, 1, 0, 0, 0, 0, time.UTC)
	for tag, put := range map[string]images.PutManifest{
		"imported":   {By: db.ByImport, Rank: original},
		"taken-over": {By: images.ByDistribution, Pushed: original},
	} {
		put.Content = imagestest.Image(t, imagestest.PutBlob(t, s.images, tag, []byte("{}")), nil)
		put.Tags, put.Imported = []string{tag}, true
		_, err := s.images.PutManifest(t.Context(), tag, put)
		require.NoError(t, err)

		var repository RepositoryPage
		s.view("/ui/repository/"+tag, &repository)
		require.WithinDuration(t, original, repository.Images[0].Pushed, 0, tag)
		var image Image
		s.view("/ui/image/"+tag+":"+tag, &image)
		require.WithinDuration(t, original, image.Pushed, 0, tag)
	}
}
