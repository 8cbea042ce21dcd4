package images_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestFewWorkersHoldLargeManifests(t *testing.T) {
	padding := map[string]string{"a": strings.Repeat("x", 200_000)}
	for name, enlarge := range map[string]func(*v1.Manifest){
		"record and content": func(m *v1.Manifest) { m.Annotations = padding },
		"only content":       func(m *v1.Manifest) { m.Config.Annotations = padding },
		// The record escapes each "<" in six bytes.
		"only record": func(m *v1.Manifest) { m.Annotations = map[string]string{"a": strings.Repeat("?", 30_000)} },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), images.Options{})
			small := imagestest.PutImage(t, s, "r", 1)
			content := string(imagestest.Image(t, imagestest.PutBlob(t, s, "r", []byte("{}")), enlarge))
			large := imagestest.Put(t, s, "r", []byte(strings.ReplaceAll(content, "?", "<")))
			read := func(ctx context.Context, m *images.Manifest) error {
				ctx, release := store.AsWorker(ctx)
				defer release()
				_, err := s.Manifest(ctx, "r", m.Digest)
				return err
			}
			var admitted atomic.Int32
			finish := make(chan struct{})
			for range 5 {
				go func() {
					ctx, release := store.AsWorker(t.Context())
					defer release()
					assert.NoError(t, read(ctx, large))
					assert.NoError(t, read(ctx, large), "a nested worker needs no second slot")
					admitted.Add(1)
					<-finish
				}()
			}
			synctest.Wait()
			require.EqualValues(t, 2, admitted.Load(), name)

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.NoError(t, read(ctx, small))
			_, err := s.Manifest(ctx, "r", large.Digest)
			require.NoError(t, err, "a pull does not wait")
			require.ErrorIs(t, read(ctx, large), context.DeadlineExceeded)

			close(finish)
			synctest.Wait()
			require.EqualValues(t, 5, admitted.Load(), name)
		})
	}
}

func TestLargeReferrers(t *testing.T) {
	longtest.Skip(t)
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	subject := imagestest.PointTo(imagestest.PutImage(t, s, "r", 1))
	config := imagestest.PutBlob(t, s, "r", []byte("{}"))
	padding := strings.Repeat("x", 1<<20)
	var all []*images.Manifest
	for i := range 6 {
		all = append(all, imagestest.Put(t, s, "r", imagestest.Image(t, config, func(m *v1.Manifest) {
			m.Subject = &subject
			m.Annotations = map[string]string{v1.AnnotationCreated: padding, "i": fmt.Sprint(i)}
		})))
	}
	imagestest.PutIndex(t, s, "r", "all", all...)

	var after digest.Digest
	for _, want := range []int{4, 2} {
		page, more, err := s.Referrers(t.Context(), "r", subject.Digest, "", after, 100)
		require.NoError(t, err)
		require.Len(t, page, want)
		require.Equal(t, after == "", more)
		require.Equal(t, padding, page[0].Annotations[v1.AnnotationCreated])
		after = page[want-1].Digest
	}
	summaries, more, err := s.ReferrerSummaries(t.Context(), "r", subject.Digest, "", 100, func(string) bool { return true })
	require.NoError(t, err)
	require.False(t, more)
	require.Len(t, summaries, len(all))
	require.Equal(t, padding[:512], summaries[0].Created)
}
