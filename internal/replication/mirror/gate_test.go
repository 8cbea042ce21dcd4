package mirror_test

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// gated is a cache in a synctest bubble whose rule requires a signature and a clean scan.
type gated struct {
	*testMirror
	origin     *origin
	publisher  registrytest.Client
	signer     *signaturetest.Signer
	store      *images.Store
	options    mirror.Options
	registries *mirror.Registries
	builds     int
}

func newGated(t *testing.T, pattern string) *gated { return newGatedBy(t, pattern, "release") }

func newGatedBy(t *testing.T, pattern string, signers ...string) *gated {
	g := &gated{signer: signaturetest.NewSigner(t)}
	g.origin, g.options = virtualOrigin(t)
	g.publisher = registrytest.New(t, g.origin.url).Via(virtualClient(t, nil, g.origin.registry).client)
	g.store, _ = newStore(t, images.Options{})
	trust, err := signature.New([]signature.Source{{Name: "release", File: g.signer.KeyFile}})
	require.NoError(t, err)
	g.options.Name = "upstream.example"
	g.options.CheckInterval = 50 * time.Second
	g.options.Rules = pullrules.New(g.store, pullrules.Options{Mirrored: func(string) bool { return true }})
	rule := policy.PullRule{Name: "gate", Repositories: policy.Patterns{pattern}, Signers: signers, Severity: scan.High, Enforce: true}
	g.options.Rules.Configure(&policy.Rules{Access: &policy.Access{}, Pull: []policy.PullRule{rule}}, trust)
	g.restart(t)
	return g
}

func (g *gated) restart(t *testing.T) {
	if g.registries != nil {
		g.registries.Close()
	}
	r, err := mirror.NewRegistries(g.store, []mirror.Registry{{Options: g.options}})
	require.NoError(t, err)
	t.Cleanup(r.Close)
	check := func(request *http.Request, p api.Pull) error {
		_, list := r.CheckPull(request.Context(), pullrules.Pull{Repository: p.Repository, Tag: p.Tag, Manifest: p.Manifest})
		return refusalFor(list)
	}
	g.registries = r
	g.testMirror = virtualClient(t, r.Mirrors()[0], api.New(r, api.Options{CheckPull: check}))
}

func refusalFor(list []pullrules.Violation) error {
	switch {
	case len(list) == 0, !list[0].Refuses():
		return nil
	case list[0].Status == pullrules.Undecided:
		return api.Unavailable(list[0].Reason, nil)
	}
	return api.Denied(list[0].Reason)
}

// release moves app:1 to a new index with two platforms.
func (g *gated) release() registrytest.Manifest {
	g.builds++
	layer := func(name string) registrytest.Blob { return registrytest.Layer(fmt.Sprint(name, g.builds)) }
	return g.publisher.Push("app", registrytest.Index(registrytest.ImageFor("amd64", layer("a")), registrytest.ImageFor("arm64", layer("b"))), "1")
}

func (g *gated) sign(image registrytest.Manifest) {
	const bundle = string(signaturetest.Bundle)
	g.publisher.Push("app", registrytest.Referrer(image, bundle, registrytest.NewBlob(bundle, g.signer.Bundle(image.Descriptor))))
}

// scan stores a result for an image if the cache has its manifest, and reports whether it has.
func (g *gated) scan(d digest.Digest, isVulnerable bool) bool {
	if _, err := g.store.Manifest(g.t.Context(), lostApp, d); err != nil {
		return false
	}
	report := &scan.Report{Scanner: "grype"}
	if isVulnerable {
		report.Findings = []scan.Finding{{ID: "CVE-2026-1", Severity: scan.Critical, Package: "zlib", Fix: "2"}}
	}
	_, err := scans.New(g.store).Put(g.t.Context(), lostApp, d, report)
	require.NoError(g.t, err)
	return true
}

// tryPull pulls a platform of app:1. It returns the platform's digest, or the status of a refusal.
func (g *gated) tryPull(platform int) (digest.Digest, int) {
	a := g.do("GET", lostApp+"/manifests/1", "Accept", v1.MediaTypeImageIndex)
	if a.StatusCode != http.StatusOK {
		return "", a.StatusCode
	}
	d := registrytest.Decode[v1.Index](g.t, a.body).Manifests[platform].Digest
	if a = g.do("GET", lostApp+"/manifests/"+string(d)); a.StatusCode != http.StatusOK {
		return "", a.StatusCode
	}
	g.pullImage(lostApp, string(d))
	synctest.Wait()
	return d, http.StatusOK
}

func (g *gated) requirePull(want int) digest.Digest {
	g.t.Helper()
	d, status := g.tryPull(0)
	require.Equal(g.t, want, status)
	return d
}

// admit releases an image, and lets it pass for its first platform.
func (g *gated) admit() registrytest.Manifest {
	image := g.release()
	g.sign(image)
	g.requirePull(http.StatusServiceUnavailable)
	g.scan(image.Children[0].Digest, false)
	g.requirePull(http.StatusOK)
	return image
}

func TestGateFetchesSignaturesOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(t, "upstream.example/**")
		image := g.release()
		g.requirePull(http.StatusForbidden)
		synctest.Wait()
		g.sign(image)
		g.origin.takeRequests()
		g.requirePull(http.StatusForbidden)
		require.Empty(t, g.origin.takeRequests())

		time.Sleep(time.Minute)
		g.origin.setFault(on("/referrers/", respondsWith(http.StatusInternalServerError)))
		require.Contains(t, string(g.refused(lostApp+"/manifests/1", http.StatusServiceUnavailable, "UNAVAILABLE").body), "cannot fetch")
		g.origin.setFault(nil)
		time.Sleep(time.Minute)
		platform := image.Children[0]
		byDigest := lostApp + "/manifests/" + string(platform.Digest)
		require.Contains(t, string(g.do("GET", byDigest).body), "not been scanned", "the index's signature is fetched for a platform")
		require.NoError(t, scans.New(g.store).Fail(t.Context(), lostApp, platform.Digest, "no space"))
		g.requirePull(http.StatusServiceUnavailable)
		require.NotContains(t, fmt.Sprint(g.origin.takeRequests()), platform.Blobs[1].Digest.String(), "only the scanner fetches layers")

		g.scan(platform.Digest, false)
		_, status := g.tryPull(1)
		require.Equal(t, http.StatusServiceUnavailable, status)
		g.scan(image.Children[1].Digest, true)
		_, status = g.tryPull(1)
		require.Equal(t, http.StatusForbidden, status)
		g.requirePull(http.StatusOK)
	})
}

func TestGateServesAttachments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(t, "upstream.example/**")
		sbom := registrytest.NewManifest(registrytest.Config("{}"), registrytest.NewBlob("text/spdx+json", `{"spdxVersion":"SPDX-2.3"}`))
		tag := images.DigestTag(g.release().Digest) + ".sbom"
		g.publisher.Push("app", sbom, tag)
		g.gets(lostApp+"/manifests/"+tag, sbom.Content)

		disguised := registrytest.NewManifest(registrytest.Config("{}"), registrytest.NewBlob("text/spdx+json", registrytest.Tar("app", "")))
		g.publisher.Push("app", disguised)
		g.refused(lostApp+"/manifests/"+string(disguised.Digest), http.StatusForbidden, "DENIED")
	})
}

func TestGateReadsTheLayersOfASupposedAttestation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedBy(t, "upstream.example/**")
		publish := func(tag string, layer []byte) registrytest.Manifest {
			return g.publisher.Push("app", registrytest.ImageFor("amd64", registrytest.NewBlob("application/vnd.in-toto+json", layer)), tag)
		}
		publish("disguised", registrytest.Tar("app", ""))
		require.Contains(t, string(g.refused(lostApp+"/manifests/disguised", http.StatusForbidden, "DENIED").body), "content of an image")

		attestation := publish("real", []byte(`{"_type":"https://in-toto.io/Statement/v1"}`))
		g.origin.setFault(on("/blobs/", respondsWith(http.StatusNotFound)))
		g.refused(lostApp+"/manifests/real", http.StatusServiceUnavailable, "UNAVAILABLE")
		g.origin.setFault(nil)
		time.Sleep(time.Hour)
		g.gets(lostApp+"/manifests/real", attestation.Content)
	})
}

func TestGateReadsAManifestWithOnlyArtifactTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedBy(t, "upstream.example/**")
		publish := func(tag string, content []byte) registrytest.Manifest {
			layer := registrytest.NewBlob("application/vnd.docker.ai.gguf.v3", content)
			config := registrytest.JSON("application/vnd.docker.ai.model.config.v0.1+json", v1.Image{RootFS: v1.RootFS{DiffIDs: []digest.Digest{layer.Digest}}})
			return g.publisher.Push("app", registrytest.NewManifest(config, layer), tag)
		}
		publish("disguised", registrytest.Tar("app", "\x7fELF"))
		require.Contains(t, string(g.refused(lostApp+"/manifests/disguised", http.StatusForbidden, "DENIED").body), "content of an image")
		g.gets(lostApp+"/manifests/real", publish("real", []byte("GGUF")).Content)
	})
}

func TestGateJudgesAnEmbeddedPlatformWithItsIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedBy(t, "upstream.example/**")
		platform := registrytest.Image("app")
		platform.Data = platform.Content
		g.publisher.Push("app", registrytest.Index(platform, registrytest.ImageFor("arm64", registrytest.Layer("b"))), "1")
		status := func() int { return g.do("GET", lostApp+"/manifests/1", "Accept", v1.MediaTypeImageIndex).StatusCode }
		require.Equal(t, http.StatusServiceUnavailable, status())
		require.True(t, g.scan(platform.Digest, true), "the platform is stored for the scanner")
		require.Equal(t, http.StatusForbidden, status())
		time.Sleep(time.Second)
		g.scan(platform.Digest, false)
		require.Equal(t, http.StatusOK, status())
	})
}

func TestTagIsHeldIfACachedPlatformIsDropped(t *testing.T) {
	arm := registrytest.ImageFor("arm64", registrytest.Layer("arm"))
	for name, next := range map[string]registrytest.Manifest{"index": registrytest.Index(arm), "image": arm, "empty index": registrytest.EmptyIndex("a")} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGatedBy(t, "upstream.example/**")
				old := g.admit()
				g.publisher.Push("app", next, "1")
				for range 2 {
					time.Sleep(time.Minute)
					require.Equal(t, old.Children[0].Digest, g.requirePull(http.StatusOK))
					g.scan(arm.Digest, false)
				}
				held, err := g.registries.HeldTags(t.Context())
				require.NoError(t, err)
				require.Len(t, held, 1)
				require.Equal(t, "it lacks the cached platform linux/amd64/v1", held[0].Reason)
			})
		})
	}
}

func TestDroppedPlatformDoesNotKeepOthersOnARefusedImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedBy(t, "upstream.example/**")
		old := g.admit()
		g.tryPull(1)
		g.scan(old.Children[1].Digest, false)
		_, status := g.tryPull(1)
		require.Equal(t, http.StatusOK, status)
		fixed := registrytest.Image("fixed")
		g.publisher.Push("app", registrytest.Index(fixed), "1")
		time.Sleep(time.Minute)
		g.requirePull(http.StatusOK)
		g.scan(fixed.Digest, false)
		time.Sleep(time.Minute)
		require.Equal(t, old.Children[0].Digest, g.requirePull(http.StatusOK))

		g.scan(old.Children[0].Digest, true)
		time.Sleep(time.Minute)
		require.Equal(t, fixed.Digest, g.requirePull(http.StatusOK))
	})
}

func TestOnlyARuleThatNamesTheUpstreamIsAGate(t *testing.T) {
	for _, pattern := range []string{"**", "*/app", "{upstream.example,a}/**"} {
		synctest.Test(t, func(t *testing.T) {
			g := newGated(t, pattern)
			for range 2 {
				image := g.release()
				time.Sleep(time.Minute)
				require.Equal(t, image.Children[0].Digest, g.requirePull(http.StatusOK))
			}
		})
	}
}

func TestGateNeverFailsOpen(t *testing.T) {
	for name, change := range map[string]func(*gated){
		"read-only": func(g *gated) { g.options.ReadOnly = true },
		"full":      func(g *gated) { g.options.Space = mirrorcache.New(g.store, mirrorcache.Options{Space: 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGated(t, "upstream.example/**")
				old := g.admit()
				change(g)
				g.restart(t)
				next := g.release()
				g.sign(next)
				for _, d := range []digest.Digest{next.Digest, next.Children[0].Digest} {
					require.Contains(t, string(g.refused(lostApp+"/manifests/"+string(d), http.StatusServiceUnavailable, "UNAVAILABLE").body), "cannot store")
				}
				require.Equal(t, old.Children[0].Digest, g.requirePull(http.StatusOK))
			})
		})
	}
}

func TestHeldTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(t, "upstream.example/**")
		old := g.admit()
		next := g.release()
		requireHeld := func(reason string) {
			t.Helper()
			time.Sleep(time.Minute)
			require.Equal(t, old.Children[0].Digest, g.requirePull(http.StatusOK))
			held, err := g.registries.HeldTags(t.Context())
			require.NoError(t, err)
			require.Len(t, held, 1)
			require.Equal(t, next.Digest, held[0].Digest)
			require.Contains(t, held[0].Reason, reason)
		}
		requireHeld("not signed")
		g.sign(next)
		requireHeld("not been scanned")
		require.False(t, g.scan(next.Children[1].Digest, false), "nobody uses this platform")
		g.scan(next.Children[0].Digest, true)
		requireHeld("CVE-2026-1")

		g.scan(old.Children[0].Digest, true)
		time.Sleep(time.Minute)
		g.requirePull(http.StatusForbidden)
		g.scan(old.Children[0].Digest, false) // An exception would do the same.
		requireHeld("CVE-2026-1")

		g.scan(old.Children[0].Digest, true)
		next = g.release()
		g.sign(next)
		time.Sleep(time.Minute)
		g.requirePull(http.StatusForbidden)
		g.scan(next.Children[0].Digest, false)
		time.Sleep(time.Minute)
		require.Equal(t, next.Children[0].Digest, g.requirePull(http.StatusOK))
		held, err := g.registries.HeldTags(t.Context())
		require.NoError(t, err)
		require.Empty(t, held)
	})
}
