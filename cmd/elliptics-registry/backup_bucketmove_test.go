package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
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
			s, next := clitest.NewEvictedSite(t), s3test.NewServer(t)
			next.Options.URL = "s3://images/moved"
			from, to := s.Fake.Client(t), next.Client(t)
			s.Serve()
			copyObjects(t, from, to)
			s.Stop()
			copyObjects(t, from, to)
			if !complete {
				require.NoError(t, to.Delete(t.Context(), s.ObjectKey(0)))
			}

			s.Write("registry.yml", strings.NewReplacer(s.Fake.Options.URL, next.Options.URL, s.Fake.Options.Endpoint, next.Options.Endpoint).Replace(s.Config))
			s.Serve()
			if !complete {
				require.Contains(t, s.Run(cli.StatusProblems, "bucket sync"), `copy the object back, and run "bucket sync"`)
				problemtest.Registry{URL: s.Base}.Rehearse(t, "backup-layers-lost", func(problem.Problem) {
					copyObjects(t, from, to)
					s.Run(0, "bucket sync")
				})
			}
			s.Fake.Refuse(http.StatusNotFound, "NoSuchBucket")
			require.Contains(t, s.Run(0, "bucket sync"), next.Options.URL)
			for i, layer := range s.Layers {
				s.RequireImage(fmt.Sprint("shop/app:", i), s.Manifests[i], layer)
			}
			require.Contains(t, s.Run(0, "bucket snapshots"), "ancestor", "the history has moved too")
			clitest.NewBucketSite(t, next).Run(0, "restore --drill "+next.Options.URL)
		})
	}
}
