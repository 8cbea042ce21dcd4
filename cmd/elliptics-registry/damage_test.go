package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// refuseBlobs answers each download of a blob with an S3 error.
func refuseBlobs(fake *s3test.Server, status int, code string) {
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !clitest.IsBlobRequest(r, http.MethodGet) {
			return false
		}
		http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
		return true
	})
}

func TestRepairWaitsForARefusedCopy(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 1)
	s.Stop()
	clitest.DamageLayer(t, filepath.Join(s.Dir, "data"), s.Layers[0])

	refuseBlobs(s.Fake, http.StatusNotFound, "NoSuchKey")
	s.Run(cli.StatusProblems, "repair")

	refuseBlobs(s.Fake, http.StatusForbidden, "InvalidObjectState")
	out := s.Run(cli.StatusIncomplete, "repair --accept-loss")
	require.Contains(t, out, `run "scrub --accept-loss"`)
	require.NotContains(t, out, "is discarded")
	require.NotContains(t, out, "garbage-collect")
	require.Contains(t, s.Run(0, "scrub --accept-loss"), "is discarded")
	s.Serve()
	s.API().Push("app", registrytest.Image(s.Layers[0]), "0")
	s.Run(0, "repair")
}

func TestStatusReportsARefusedObject(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 2)
	refuseBlobs(s.Fake, http.StatusBadRequest, "KMS.DisabledException")
	problemtest.Registry{URL: s.Base}.Rehearse(t, "backup-unreadable", func(p problem.Problem) {
		require.Contains(t, p.Cause, "encryption key")
		s.Fake.Intercept(nil)
	})
}

// The object is only unavailable, so even consent discards nothing.
func TestUnreadableObjectIsNamed(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 1)
	s.Stop()
	clitest.DamageLayer(t, filepath.Join(s.Dir, "data"), s.Layers[0])
	refuseBlobs(s.Fake, http.StatusServiceUnavailable, "SlowDownRead")
	const message = "the bucket cannot read the object s3://images/production/blobs/"
	out := s.Run(cli.StatusIncomplete, "repair --accept-loss")
	require.Contains(t, out, message)
	require.NotContains(t, out, "is discarded")

	s.Serve()
	problemtest.Registry{URL: s.Base}.Rehearse(t, "backup-unreadable", func(p problem.Problem) {
		require.Contains(t, p.Cause, message)
		require.Contains(t, p.Remedy, "heal")
		s.Fake.Intercept(nil)
	})
}

func TestDuShowsTheIntactPart(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 1)
	s.API().Push("intact", registrytest.Image("intact"), "1")
	servertest.DamageList(t, s.Storage.Store(), db.TagsList("app"))
	s.Stop()
	s.Serve()
	for _, args := range [][]string{{"du", "--config", s.File()}, {"du", s.Base}} {
		r := clitest.Run(t, args...).Expect(t, 0)
		require.Contains(t, r.Out, "intact")
		require.Contains(t, r.ErrOut, "may be incomplete")
		clitest.Run(t, append(args, "--json")...).Expect(t, cli.StatusIncomplete)
	}
}

func TestRepairSummarizesHashes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const layers = 8
	s := clitest.NewHealingSite(t, layers)
	s.Stop()
	for _, layer := range s.Layers {
		clitest.DamageLayer(t, filepath.Join(s.Dir, "data"), layer)
	}
	out := s.Run(cli.StatusProblems, "repair --dry-run")
	require.Contains(t, out, "4 × unreadable unlisted record")
	require.Equal(t, 3, strings.Count(out, "unreadable unlisted record "), out)
	require.Regexp(t, `and \d+ similar findings?, which --json lists`, out)
}
