package web

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Only attachments in a signature format are labeled as signatures, and none is labeled as
// verified.
func TestSignatures(t *testing.T) {
	longtest.Skip(t)
	const jws = `{"payload":"e30","protected":"e30","header":{},"signature":"MEUC"}`
	payload := `{"critical":{"identity":{"docker-reference":"app"},"image":{"docker-manifest-digest":"sha256:` + strings.Repeat("a", 64) + `"},"type":"cosign container image signature"},"optional":null}`
	signed := map[string]string{"dev.cosignproject.cosign/signature": "MEUCIQ=="}
	for name, test := range map[string]struct {
		artifactType, layerType, content string
		annotations                      map[string]string
		want                             string
	}{
		"a bundle":                          {bundleType, bundleType, bundle(cosignPredicate), nil, label.Signature},
		"a bundle with a message":           {bundleType, bundleType, `{"messageSignature":{"signature":"MEUCIQ=="}}`, nil, label.Signature},
		"a bundle with provenance":          {bundleType, bundleType, bundle("https://slsa.dev/provenance/v1"), nil, label.Attestation},
		"an empty bundle":                   {bundleType, bundleType, `{}`, nil, label.Artifact},
		"an envelope without signature":     {bundleType, bundleType, `{"dsseEnvelope":{"signatures":[]}}`, nil, label.Artifact},
		"a bundle that is no JSON":          {bundleType, bundleType, "\x00", nil, label.Artifact},
		"a type alone":                      {bundleType, v1.MediaTypeEmptyJSON, `{}`, nil, label.Artifact},
		"something with cosign in the type": {"x/cosign", v1.MediaTypeEmptyJSON, `{}`, nil, label.Artifact},
		"notation, JWS":                     {signatures.TypeNotation, signatures.TypeNotationJWS, jws, nil, label.Signature},
		"notation, COSE":                    {signatures.TypeNotation, signatures.TypeNotationCOSE, "\xd2\x84\x40\xa0\x40\x41x", nil, label.Signature},
		"notation, junk":                    {signatures.TypeNotation, signatures.TypeNotationJWS, `[]`, nil, label.Artifact},
		"notation, junk instead of COSE":    {signatures.TypeNotation, signatures.TypeNotationCOSE, `{}`, nil, label.Artifact},
		"a JWS that signs something else":   {"application/vnd.example.token", signatures.TypeNotationJWS, jws, nil, label.Artifact},
		"cosign 1":                          {"application/vnd.dev.cosign.artifact.sig.v1+json", signatures.TypeCosign, payload, signed, label.Signature},
		"cosign 1 without a signature":      {"application/vnd.dev.cosign.artifact.sig.v1+json", signatures.TypeCosign, payload, nil, label.Artifact},
		"cosign 1 that names no image":      {"application/vnd.dev.cosign.artifact.sig.v1+json", signatures.TypeCosign, `{}`, signed, label.Artifact},
		"an SBOM of cosign":                 {"application/vnd.dev.cosign.artifact.sbom.v1+json", "text/spdx+json", `{}`, nil, label.SBOM},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
			image.Platform = nil
			layer := s.blob("app", []byte(test.content), test.layerType)
			layer.Annotations = test.annotations
			m := registrytest.ManifestOf(s.blob("app", []byte("{}"), v1.MediaTypeEmptyJSON), layer)
			m.ArtifactType = test.artifactType
			m.Subject = &image
			s.put("app", m, "ci")
			s.requireAttached("app", test.want)

			// Repeat with the tag scheme that predates referrers.
			m.Subject, m.ArtifactType = nil, test.artifactType
			s.image("old", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
			s.blob("old", []byte(test.content), test.layerType)
			s.blob("old", []byte("{}"), v1.MediaTypeEmptyJSON)
			var v Image
			s.view("/ui/image/old:1", &v)
			s.put("old", m, "ci", strings.Replace(string(v.Digest), ":", "-", 1)+".sig")
			s.requireAttached("old", test.want)
			require.Empty(t, s.log.String())
		})
	}
}

// requireAttached checks the kind that the pages show for the only attachment of tag 1.
func (s *site) requireAttached(repository, kind string) {
	s.t.Helper()
	var list RepositoryPage
	s.view("/ui/repository/"+repository, &list)
	require.Equal(s.t, kind == label.Signature, list.Images[0].Signed)
	_, body := s.get("/ui/repository/" + repository)
	require.Equal(s.t, kind == label.Signature, strings.Contains(body, "signature, not verified"), body)
	var image Image
	s.view("/ui/image/"+repository+":1", &image)
	require.Len(s.t, image.Attached, 1)
	require.Equal(s.t, kind, image.Attached[0].Kind)
	_, body = s.get("/ui/image/" + repository + ":1")
	require.Equal(s.t, kind == label.Signature, strings.Contains(body, "<b>Not verified</b>"), body)
	require.NotContains(s.t, body, "Verified</b> with")
	var itself Image
	s.view("/ui/image/"+repository+"@"+string(image.Attached[0].Digest), &itself)
	require.Equal(s.t, kind, itself.Kind)
}

// A signature counts for the image that it signs, and for no other.
func TestVerified(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	require.NoError(t, err)
	file := filetest.Temp(t, "release.pub", pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	trusted, err := signature.New([]signature.Source{{File: file}})
	require.NoError(t, err)
	s := newSite(t, func(o *Options) { o.Trust = func() *signature.TrustStore { return trusted } })
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1")
	other := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("2")}, "2")

	payload := fmt.Appendf(nil, `{"critical":{"image":{"docker-manifest-digest":%q}}}`, image.Digest)
	sum := sha256.Sum256(payload)
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	require.NoError(t, err)
	layer := s.blob("app", payload, signatures.TypeCosign)
	layer.Annotations = map[string]string{"dev.cosignproject.cosign/signature": base64.StdEncoding.EncodeToString(signature)}
	m := s.manifestWith("{}", layer)
	attached := s.put("app", m, "ci", images.AttachedTags(image.Digest)[0], images.AttachedTags(other.Digest)[0])
	again := m
	again.ArtifactType = signatures.TypeCosignReferrer
	again.Subject = &v1.Descriptor{MediaType: image.MediaType, Digest: image.Digest, Size: image.Size}
	s.put("app", again, "ci")

	var list RepositoryPage
	s.view("/ui/repository/app?sort=version", &list)
	require.Equal(t, []bool{false, true}, []bool{list.Images[0].Verified, list.Images[1].Verified})
	var v Image
	s.view("/ui/image/app:1", &v)
	require.Equal(t, []inspect.Signature{{Verified: "release.pub"}}, v.Signatures)
	v = Image{}
	s.view("/ui/image/app:2", &v)
	require.Equal(t, []inspect.Signature{{Problem: "it signs another image"}}, v.Signatures)
	s.refer("app", other, bundleType, `{"messageSignature":{"signature":"MEUCIQ=="}}`)
	v = Image{}
	s.view("/ui/image/app:2", &v)
	require.Contains(t, v.Signatures, inspect.Signature{Problem: "the bundle holds a blob signature, which cosign does not accept for an image"})
	_, body := s.get("/ui/image/app:1")
	require.Contains(t, body, "Verified</b> with release.pub")
	_, body = s.get("/ui/image/app@" + string(attached.Digest))
	require.Contains(t, body, `<a href="/ui/image/app@`+string(image.Digest)+`">`)
}

// Anyone who may push can wrap a signed image and an unsigned one in an index.
func TestSignedImageDoesNotVerifyItsIndex(t *testing.T) {
	valid := signaturetest.Cases()[0]
	require.Equal(t, "legacy/key", valid.Name)
	var trusted *signature.TrustStore
	s := newSite(t, func(o *Options) { o.Trust = func() *signature.TrustStore { return trusted } })
	image := s.image("app", "ci", amd64, nil, nil)
	signed := valid.Sign(t, image)
	trusted, err := signature.New([]signature.Source{{File: signed.Key}})
	require.NoError(t, err)

	index := s.put("app", registrytest.IndexOf(image, s.image("app", "ci", arm64, nil, nil)), "ci", "1")
	layer := s.blob("app", signed.Content, signatures.TypeCosign)
	layer.Annotations = signed.Annotations
	attach := func(tag string) { s.put("app", s.manifestWith("{}", layer), "ci", tag) }
	view := func() (v Image) {
		s.view("/ui/image/app:1", &v)
		_, body := s.get("/ui/image/app:1")
		require.NotContains(t, body, ">Verified<")
		return v
	}

	attach(images.CosignTags(image.Digest)[1])
	require.Contains(t, view().PlatformSignatures[0].Problem, "would not find it", "under the tag for attestations")
	attach(images.CosignTags(image.Digest)[0])
	require.Empty(t, view().Signatures)
	require.Equal(t, []inspect.Signature{{Verified: "release.pub"}}, view().PlatformSignatures)
	_, body := s.get("/ui/image/app:1")
	require.Contains(t, body, "The tag is not signed.")
	attach(images.CosignTags(index.Digest)[0])
	require.Equal(t, []inspect.Signature{{Problem: "it signs another image"}}, view().Signatures)
}

// A row is never shown as unverified because of a limit, wherever its trusted signature is.
func TestListSaysWhenSignaturesWereNotChecked(t *testing.T) {
	signer := signaturetest.NewSigner(t)
	trusted, err := signature.New([]signature.Source{{File: signer.KeyFile}})
	require.NoError(t, err)
	s := newSite(t, func(o *Options) { o.Trust = func() *signature.TrustStore { return trusted } })
	image := s.image("app", "ci", amd64, nil, nil, "1")
	image.Platform = nil
	row := func() TagLine {
		var list RepositoryPage
		s.view("/ui/repository/app", &list)
		return list.Images[0]
	}
	other := signaturetest.NewSigner(t)
	for range 2*maxRowSignatures + 1 {
		s.refer("app", image, bundleType, string(other.Bundle(image)))
	}
	require.True(t, row().Unchecked)
	_, body := s.get("/ui/repository/app")
	require.Contains(t, body, "signatures not checked")
	last := row()
	require.Equal(t, []bool{true, false, false}, []bool{last.Signed, last.Verified, last.Unchecked}, "each request checks more signatures")

	s.refer("app", image, bundleType, string(signer.Bundle(image)))
	require.True(t, row().Verified)
	trusted = nil
	require.False(t, row().Verified, "after the key was removed")
}
