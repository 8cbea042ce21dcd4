package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
)

// copyObjects does the work of "rclone copy".
func copyObjects(t *testing.T, from, to s3.Client) {
	require.NoError(t, from.List(t.Context(), "", func(o s3.Object) error {
		content, err := s3.Read(t.Context(), from, o.Key, o.Size)
		if err != nil {
			return err
		}
		return to.Put(t.Context(), o.Key, content)
	}))
}

// The test follows docs/reference/bucket.md#move-to-another-bucket.
func TestMoveToAnotherBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, complete := range map[string]bool{"as documented": true, "with an incomplete copy": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, next := newEvictedSite(t), s3test.NewServer(t)
			next.Options.URL = "s3://images/moved"
			from, to := s.fake.Client(t), next.Client(t)
			s.serve()
			copyObjects(t, from, to)
			s.stop()
			copyObjects(t, from, to)
			if !complete {
				require.NoError(t, to.Delete(t.Context(), s.objectKey(0)))
			}

			s.write("registry.yml", strings.NewReplacer(s.fake.Options.URL, next.Options.URL, s.fake.Options.Endpoint, next.Options.Endpoint).Replace(s.config))
			s.serve()
			if !complete {
				require.Contains(t, s.run(cli.StatusProblems, "bucket sync"), `copy the object back, and run "bucket sync"`)
				problemtest.Registry{URL: s.base}.Rehearse(t, "backup-layers-lost", func(problem.Problem) {
					copyObjects(t, from, to)
					s.run(0, "bucket sync")
				})
			}
			s.fake.Refuse(http.StatusNotFound, "NoSuchBucket")
			require.Contains(t, s.run(0, "bucket sync"), next.Options.URL)
			for i, layer := range s.layers {
				s.requireImage(fmt.Sprint("shop/app:", i), s.manifests[i], layer)
			}
			require.Contains(t, s.run(0, "bucket snapshots"), "ancestor", "the history has moved too")
			newBucketSite(t, next).run(0, "restore --drill "+next.Options.URL)
		})
	}
}
