package copier_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// release is the image staging:1, which has two platforms, an SBOM, and a signature.
type release struct {
	index, sbom, signature registrytest.Manifest
}

func pushRelease(t *testing.T, s *images.Store) release {
	base := registrytest.Layer("base")
	index := registrytest.Index(registrytest.ImageFor("amd64", base, registrytest.Layer("a")), registrytest.ImageFor("arm64", base, registrytest.Layer("b")))
	r := release{index, registrytest.Referrer(index, "text/plain", registrytest.Layer("sbom")), registrytest.Image("signature")}
	push := func(m registrytest.Manifest, tags ...string) {
		for _, b := range m.Blobs {
			_, err := s.PutBlob(t.Context(), "staging", bytes.NewReader(b.Content), b.Digest, "")
			require.NoError(t, err)
		}
		imagestest.Put(t, s, "staging", m.Content, tags...)
	}
	for _, platform := range index.Children {
		push(platform)
	}
	push(index, "1")
	push(r.sbom)
	push(r.signature, r.signatureTag())
	return r
}

func (r release) signatureTag() string { return images.DigestTag(r.index.Digest) + ".sig" }

func (r release) requireCopied(t *testing.T, s *images.Store) {
	t.Helper()
	require.Equal(t, r.index.Digest, imagestest.Resolve(t, s, "prod", "1"))
	require.Equal(t, r.signature.Digest, imagestest.Resolve(t, s, "prod", r.signatureTag()))
	for _, want := range []registrytest.Manifest{r.index, r.sbom, r.signature} {
		m, err := s.Manifest(t.Context(), "prod", want.Digest)
		require.NoError(t, err)
		imagestest.RequireComplete(t, s, "prod", m)
	}
}

// slowAPI delays each request by a random time, and records the mounts.
type slowAPI struct {
	http.Handler
	mu            sync.Mutex
	random        *rand.Rand
	mounted       []string
	running, most int
}

func (a *slowAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	delay := time.Duration(1+a.random.IntN(1000)) * time.Microsecond
	if d := r.URL.Query().Get("mount"); d != "" {
		a.mounted = append(a.mounted, d)
	}
	a.running++
	a.most = max(a.most, a.running)
	a.mu.Unlock()
	time.Sleep(delay)
	a.Handler.ServeHTTP(w, r)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running--
}

func copyRelease(s *images.Store, seed uint64) (*slowAPI, error) {
	slow := &slowAPI{Handler: api.New(s, api.Options{}), random: rand.New(rand.NewPCG(seed, 1))}
	c := &copier.Copier{API: slow, Images: s, PullRules: pullrules.New(s, pullrules.Options{})}
	_, err := c.Copy(httptest.NewRequest(http.MethodPost, "/ui/copy", nil), copier.Request{
		Source: images.ImageRef{Repository: "staging", Tag: "1"}, Destination: images.ImageRef{Repository: "prod", Tag: "1"},
	})
	return slow, err
}

func TestCopyMountsAtOnceAndSetsTheTagLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
		r := pushRelease(t, s)
		var tags []string
		s.Watch(func(_ context.Context, c images.Change) { tags = append(tags, c.Tags...) })
		slow, err := copyRelease(s, 1)
		require.NoError(t, err)
		r.requireCopied(t, s)
		require.Equal(t, []string{r.signatureTag(), "1"}, tags)
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(slow.mounted))), len(slow.mounted), "a shared layer is mounted once")
		require.Equal(t, len(slow.mounted), slow.most)
	})
}

func TestKilledCopyLeavesNoTagWithoutItsImage(t *testing.T) {
	longtest.Skip(t)
	for operations, wasKilled := int64(1), true; wasKilled; operations += imagestest.Stride(2) {
		synctest.Test(t, func(t *testing.T) {
			groups := imagestest.NewMemStore(1)
			open := func(groups kv.Store) *images.Store { return imagestest.NewStore(t, groups, db.Options{}) }
			r := pushRelease(t, open(groups))
			dying := imagestest.NewInterrupted(groups)
			killed := open(dying)
			dying.Interrupt(operations, nil)
			_, err := copyRelease(killed, uint64(operations))
			time.Sleep(time.Minute)
			wasKilled = dying.Left.Load() <= 0

			s := open(groups)
			if _, tagErr := s.Tag(t.Context(), "prod", "1"); err == nil || tagErr == nil {
				r.requireCopied(t, s)
			}
			_, err = copyRelease(s, 0)
			require.NoError(t, err, "killed after %d operations", operations)
			r.requireCopied(t, s)
		})
	}
}
