package mirror_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// attestedBuild is an index whose first platform has the given attestation.
type attestedBuild struct{ index, attestation, otherAttestation string }

// buildAttested moves team/app:latest to a new index as buildx pushes it.
func (o *origin) buildAttested(t *testing.T, id string) attestedBuild {
	index := registrytest.Build(id, registrytest.Image(id), registrytest.ImageFor("arm64", registrytest.Layer(id)))
	for _, child := range index.Children {
		for _, blob := range child.Blobs {
			o.blob(t, "team/app", blob.Content)
		}
		imagestest.Put(t, o.Store, "team/app", child.Content)
	}
	imagestest.Put(t, o.Store, "team/app", index.Content, "latest")
	return attestedBuild{string(index.Digest), string(index.Children[2].Digest), string(index.Children[3].Digest)}
}

// pullLikeDocker29 also pulls the platform's attestation and its referrers.
func (c *testMirror) pullLikeDocker29(repository string, b attestedBuild) (referrers int) {
	c.t.Helper()
	require.Equal(c.t, b.index, c.get(repository+"/manifests/latest").Header.Get("Docker-Content-Digest"))
	c.pullImage(repository, b.index)
	c.pullImage(repository, b.attestation)
	list := registrytest.Decode[struct{ Manifests []struct{ Digest string } }](c.t, c.get(repository+"/referrers/"+b.attestation).body)
	for _, referrer := range list.Manifests {
		c.pullImage(repository, referrer.Digest)
	}
	return len(list.Manifests)
}

// Only a client that skips attestations pulls before each outage.
func TestDocker29PullsDuringOutage(t *testing.T) {
	eachService(t, func(t *testing.T, s *service) {
		c := startCache(t, s.options)
		for _, id := range []string{"first", "moved"} {
			s.setFault(nil)
			b := s.buildAttested(t, id)
			if id == "first" {
				c.pullImage(cachedApp, "latest")
			} else {
				c.get(cachedApp + "/manifests/latest")
			}
			time.Sleep(time.Hour)
			require.NotContains(t, strings.Join(s.takeRequests(), " "), b.otherAttestation)
			s.setFault(respondsWith(http.StatusServiceUnavailable))
			c.pullLikeDocker29(cachedApp, b)
			time.Sleep(time.Hour)
		}
	})
}

func TestHitFetchesAttestationOnceUpstreamAllowsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		b := o.buildAttested(t, "1")
		attestation, err := o.Manifest(t.Context(), "team/app", digest.Digest(b.attestation))
		require.NoError(t, err)
		imagestest.Attach(t, o.Store, "team/app", attestation, "signature")
		for _, step := range []struct {
			pullsLeft string
			isFetched bool
		}{{"10", false}, {"90", true}, {"90", false}} {
			o.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
				w.Header().Set("Ratelimit-Limit", "100;w=21600")
				w.Header().Set("Ratelimit-Remaining", step.pullsLeft)
				return false
			})
			c.pullImage("team/app", "latest")
			time.Sleep(time.Hour)
			require.Equal(t, step.isFetched, strings.Contains(strings.Join(o.takeRequests(), " "), b.attestation), "%v", step)
		}
		o.setFault(respondsWith(http.StatusServiceUnavailable))
		require.Equal(t, 1, c.pullLikeDocker29("team/app", b))
	})
}

func TestMovedTagWaitsOnlyForPulledAttestation(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		c := startCache(t, s.options)
		movesTo := func(b attestedBuild, failingPath string) bool {
			time.Sleep(time.Hour)
			s.setFault(on(failingPath+b.attestation, respondsWith(http.StatusInternalServerError)))
			defer s.setFault(nil)
			c.get(cachedApp + "/manifests/latest")
			time.Sleep(time.Hour)
			return string(imagestest.Resolve(t, c.Store, cachedApp, "latest")) == b.index
		}
		s.buildAttested(t, "1")
		c.pullImage(cachedApp, "latest")
		second := s.buildAttested(t, "2")
		require.True(t, movesTo(second, "manifests/"), "only the cache has fetched the attestation")
		c.pullLikeDocker29(cachedApp, second)
		require.False(t, movesTo(s.buildAttested(t, "3"), "manifests/"))
		require.True(t, movesTo(s.buildAttested(t, "4"), "referrers/"))
		require.False(t, movesTo(s.buildAttested(t, "5"), "manifests/"), "the demand outlives a move")
	})
}
