package mirror_test

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

func plainNotFound(w http.ResponseWriter, r *http.Request) bool {
	http.NotFound(w, r)
	return true
}

func TestOutageRepeatsTheLastAnswerAboutSignatures(t *testing.T) {
	withService(t, "ECR Public", func(t *testing.T, s *service) {
		unsigned, signed, neverAsked := s.release(), s.release(), s.release()
		s.sign(signed)
		imagestest.PutIndex(t, s.Store, "team/app", "latest", unsigned, signed)
		first := startCache(t, s.options)
		_, err := first.Pull(t.Context(), mirror.Pull{ImageRef: images.ImageRef{Repository: "team/app"}})
		require.NoError(t, err)
		first.pullImage(cachedApp, string(neverAsked.Digest))
		first.Close()

		for name, outage := range map[string]fault{
			"502": respondsWith(http.StatusBadGateway), "429": respondsWith(http.StatusTooManyRequests),
			"expired password": respondsWith(http.StatusForbidden), "404 of a proxy": plainNotFound,
			"unreachable": dropsConnection, "silent": answersAfter(time.Hour),
		} {
			s.setFault(outage)
			c := startCacheOn(t, first.Store, s.options)
			began := time.Now()
			require.Equal(t, http.StatusNotFound, c.signatureStatus(cachedApp, unsigned.Digest), name)
			require.Equal(t, http.StatusOK, c.signatureStatus(cachedApp, signed.Digest), name)
			require.Contains(t, string(c.get(cachedApp+"/referrers/"+string(unsigned.Digest)).body), `"manifests":[]`, name)
			require.LessOrEqual(t, time.Since(began), 5*time.Second, name)
			require.NotContains(t, []int{http.StatusOK, http.StatusNotFound}, c.signatureStatus(cachedApp, neverAsked.Digest), name)
			require.NotEqual(t, http.StatusOK, c.do("GET", cachedApp+"/referrers/"+string(neverAsked.Digest)).StatusCode, name)
		}
	})
}

// A follower would take a wrong 404 for a revocation.
func TestLateSignatureEndsItsAbsence(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		for _, isDiskFull := range []bool{false, true} {
			s.setFault(nil)
			image := s.release()
			c := startCache(t, s.options)
			require.Equal(t, http.StatusNotFound, c.signatureStatus(cachedApp, c.pullImage(cachedApp, "latest")))
			if isDiskFull {
				c.groups.SetFaults(func(_ uint32, op, _ string) (error, error) {
					return map[string]error{"write": io.ErrShortWrite}[op], nil
				}, nil)
			}
			s.sign(image)
			require.Equal(t, http.StatusOK, c.signatureStatus(cachedApp, image.Digest))
			c.groups.SetFaults(nil, nil)
			if !isDiskFull { // The signature is evicted, and another process is asked.
				require.NoError(t, imagestest.DeleteTag(t.Context(), c, cachedApp, images.DigestTag(image.Digest)+".sig", ""))
				c = startCacheOn(t, c.Store, s.options)
			}
			s.setFault(respondsWith(http.StatusBadGateway))
			require.Equal(t, http.StatusBadGateway, c.signatureStatus(cachedApp, image.Digest))
		}
	})
}

func TestPlainNotFoundOfAWorkingUpstreamMeansUnsigned(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		s.setFault(on(".sig", plainNotFound))
		require.Equal(t, http.StatusNotFound, startCache(t, s.options).signatureStatus(cachedApp, s.release().Digest))
	})
}

func TestAbsencesDoNotOutgrowTheCache(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		c := startCache(t, s.options)
		kept := c.pullImage(cachedApp, string(s.release().Digest))
		c.signatureStatus(cachedApp, kept)
		for range 15 {
			image := c.pullImage(cachedApp, string(s.release().Digest))
			c.signatureStatus(cachedApp, image)
			require.NoError(t, imagestest.DeleteManifest(t.Context(), c, cachedApp, image, ""))
		}
		uncached := digest.FromString("uncached")
		c.signatureStatus(cachedApp, uncached)
		list, err := c.Records().List(t.Context(), db.AbsentList(cachedApp))
		require.NoError(t, err)
		require.LessOrEqual(t, list.Len(), 10)
		require.True(t, list.Has(images.DigestTag(kept)+".sig"))
		require.False(t, list.Has(images.DigestTag(uncached)+".sig"))
	})
}
