package signature

import (
	"bytes"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/json"
	"math/big"
	"math/bits"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const (
	typeJWS  = "application/jose+json"
	typeCOSE = "application/cose"
)

var image = v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromString("an image"), Size: 8}

func signCase(t testing.TB, name string) signaturetest.Signed {
	cases := signaturetest.Cases()
	return cases[slices.IndexFunc(cases, func(c signaturetest.Case) bool { return c.Name == name })].Sign(t, image)
}

func sourceFor(format signaturetest.Format, signed signaturetest.Signed) Source {
	switch {
	case signed.Key != "":
		return Source{File: signed.Key}
	case format == signaturetest.Notation:
		return Source{File: signed.CA, Timestamps: signed.TSA}
	}
	return Source{File: signed.TrustedRoot, Issuer: signaturetest.Issuer, Identities: []string{"https://git.example.com/shop/**"}}
}

func verifyCase(s *TrustStore, format signaturetest.Format, signed signaturetest.Signed) *Signature {
	switch format {
	case signaturetest.Legacy:
		return s.Cosign(time.Now(), signed.Content, signed.Annotations)
	case signaturetest.Bundle:
		return s.Bundle(time.Now(), signed.Content)
	}
	return s.Notation(time.Now(), string(format), signed.Content)
}

// The end-to-end tests check the same verdicts with cosign and notation.
func TestVerdicts(t *testing.T) {
	longtest.Skip(t)
	for _, c := range signaturetest.Cases() {
		if c.WrongTarget {
			continue // The caller compares the target.
		}
		t.Run(c.Name, func(t *testing.T) {
			signed := c.Sign(t, image)
			source := sourceFor(c.Format, signed)
			got := verifyCase(newStore(t, source), c.Format, signed).At(time.Now())
			if c.Problem != "" {
				require.Empty(t, got.Verified)
				require.Contains(t, got.Problem, c.Problem)
				return
			}
			require.Empty(t, got.Problem)
			require.Equal(t, filepath.Base(source.File), got.Verified)
			require.Equal(t, []digest.Digest{image.Digest}, got.Images)
			if signed.Key == "" {
				require.Equal(t, []string{signaturetest.Identity, signaturetest.Issuer}, []string{got.Identity, got.Issuer})
			}
			permanent := signed.Key != "" || signed.Logged || signed.Timestamped
			require.Equal(t, permanent, got.At(time.Now().AddDate(0, 0, 2)).Verified != "", "after the certificate has expired")
			require.Equal(t, "no keys are configured", verifyCase(nil, c.Format, signed).Problem)
		})
	}
}

// A cached verdict must expire when the CA is retired, even if the signing certificate is valid for
// longer.
func TestVerdictExpiresWithItsCA(t *testing.T) {
	signed := signCase(t, "bundle/certificate")
	s := newStore(t, sourceFor(signaturetest.Bundle, signed))
	end := time.Now().Add(time.Hour)
	s.authorities[0].cas[0].validFor.end = end
	got := s.Bundle(time.Now(), signed.Content)
	require.NotEmpty(t, got.At(end).Verified)
	require.Empty(t, got.At(end.Add(time.Second)).Verified)
}

// signedImage is the digest that the files in testdata sign.
const signedImage = digest.Digest("sha256:4f54d31c0323a953996281cce466d9b03785bc4f78b2cd8d592cb554a5ba8a9f")

func TestCosignFiles(t *testing.T) {
	annotations := map[string]string{annotationSignature: string(read(t, "testdata/cosign.signature"))}
	for source, verified := range map[string]string{"testdata/cosign.pub": "cosign.pub", signCase(t, "bundle/key").Key: ""} {
		s := newStore(t, Source{File: source})
		for _, got := range []*Signature{s.Bundle(time.Now(), read(t, "testdata/cosign.bundle")), s.Cosign(time.Now(), read(t, "testdata/cosign.payload"), annotations)} {
			require.Equal(t, verified, got.Verified, got.Problem)
			require.Equal(t, []digest.Digest{signedImage}, got.Images)
			require.Empty(t, got.Statement)
		}
		changed := bytes.Replace(read(t, "testdata/cosign.payload"), []byte(signedImage), []byte(image.Digest), 1)
		require.Empty(t, s.Cosign(time.Now(), changed, annotations).Verified)
	}
}

func TestNotationFiles(t *testing.T) {
	now := time.Date(2026, 12, 22, 7, 30, 0, 0, time.UTC)
	s, other := newStore(t, Source{File: "testdata/notation.crt"}), newStore(t, Source{File: "testdata/cosign.pub"})
	for name, signer := range map[string]string{"ecdsa.cose": "ec-release", "expiry.cose": "ec-release", "rsa.cose": "release", "rsa.jws": "release"} {
		content, mediaType := read(t, "testdata/"+name), typeCOSE
		if name == "rsa.jws" {
			mediaType = typeJWS
		}
		got := s.Notation(now, mediaType, content)
		require.Equal(t, "notation.crt", got.Verified, "%s: %s", name, got.Problem)
		require.Equal(t, []digest.Digest{signedImage}, got.Images)
		require.Equal(t, "CN="+signer+",O=Notary,L=Seattle,ST=WA,C=US", got.Identity)
		require.Equal(t, name == "expiry.cose", got.At(now.Add(time.Hour)).Verified == "", name)
		require.Empty(t, got.At(now.AddDate(0, 0, 2)).Verified, name)
		require.Equal(t, errUntrusted.Error(), other.Notation(now, mediaType, content).Problem)
		if mediaType == typeCOSE {
			changed := bytes.Replace(content, []byte(signedImage), []byte(image.Digest), 1)
			require.Equal(t, errMismatch.Error(), s.Notation(now, mediaType, changed).Problem)
		}
	}
}

// The proofs are built with the recursive definitions of RFC 9162, sections 2.1.1 and 2.1.3.1.
func TestInclusionProofs(t *testing.T) {
	split := func(n int) int { return 1 << (bits.Len(uint(n-1)) - 1) }
	var root func(leaves []byte) []byte
	root = func(leaves []byte) []byte {
		data := []byte{0, leaves[0]}
		if len(leaves) > 1 {
			k := split(len(leaves))
			data = slices.Concat([]byte{1}, root(leaves[:k]), root(leaves[k:]))
		}
		sum := sha256.Sum256(data)
		return sum[:]
	}
	var path func(i int, leaves []byte) [][]byte
	path = func(i int, leaves []byte) [][]byte {
		if len(leaves) == 1 {
			return nil
		}
		k := split(len(leaves))
		if i < k {
			return append(path(i, leaves[:k]), root(leaves[k:]))
		}
		return append(path(i-k, leaves[k:]), root(leaves[:k]))
	}
	var leaves []byte
	for size := 1; size <= 20; size++ {
		leaves = append(leaves, byte(size))
		for i := range leaves {
			p := inclusionProof{TreeSize: protoInt(size), RootHash: root(leaves), Hashes: path(i, leaves)}
			for p.Index = -1; p.Index <= p.TreeSize; p.Index++ {
				require.Equal(t, int(p.Index) == i, p.leadsToRoot(leaves[i:i+1]), "leaf %d of %d at %d", i, size, p.Index)
			}
		}
	}
}

func TestJunkIsNotASignature(t *testing.T) {
	s := newStore(t, Source{File: "testdata/cosign.pub"})
	for _, junk := range []string{"", "{}", "[]", "\x00", `{"dsseEnvelope":{"signatures":[]}}`, `{"messageSignature":{"signature":""}}`, `{"payload":"e30"}`, `{"verificationMaterial":7}`} {
		require.Nil(t, s.Bundle(time.Now(), []byte(junk)), junk)
		require.Nil(t, s.Notation(time.Now(), typeJWS, []byte(junk)), junk)
		require.Nil(t, s.Notation(time.Now(), typeCOSE, []byte(junk)), junk)
		require.Nil(t, s.Cosign(time.Now(), []byte(junk), map[string]string{annotationSignature: "MEUC"}), junk)
	}
}

func TestLimitsAreReported(t *testing.T) {
	var s *TrustStore
	many := `{"verificationMaterial":{"tlogEntries":[` + strings.Repeat("{},", maxEntries) + `{}]}}`
	require.Contains(t, s.Bundle(time.Now(), []byte(many)).Problem, "too many entries")
	require.Contains(t, s.Notation(time.Now(), typeJWS, make([]byte, maxEnvelope+1)).Problem, "larger than 256 KiB")
	oversized := &rsa.PublicKey{N: new(big.Int).SetBit(big.NewInt(1), 1_000_000, 1), E: 65537}
	require.False(t, verifySignature(oversized, []byte("x"), make([]byte, 125_001)))
}

func FuzzSignatures(f *testing.F) {
	for _, name := range []string{"bundle/log entry", "bundle/timestamp", "notation/timestamp"} {
		f.Add(signCase(f, name).Content)
	}
	f.Add(read(f, "testdata/ecdsa.cose"))
	s := newStore(f, Source{File: signCase(f, "bundle/key").Key}, sourceFor(signaturetest.Bundle, signCase(f, "bundle/certificate")))
	f.Fuzz(func(t *testing.T, content []byte) {
		now := time.Now()
		for _, got := range []*Signature{
			s.Bundle(now, content), s.Notation(now, typeJWS, content), s.Notation(now, typeCOSE, content),
			s.Cosign(now, read(t, "testdata/cosign.payload"), map[string]string{annotationSignature: "MEUC", annotationCertificate: string(content)}),
		} {
			if got != nil {
				require.Empty(t, got.Verified)
				require.NotEmpty(t, got.Problem)
			}
		}
	})
}

// Two entries share a CA, and the less restrictive one comes first.
func TestOnly(t *testing.T) {
	signed := signCase(t, "bundle/certificate")
	entry := func(name, identity string) Source {
		return Source{Name: name, File: signed.TrustedRoot, Issuer: signaturetest.Issuer, Identities: []string{identity}}
	}
	all, err := New([]Source{entry("company", "https://git.example.com/**"), entry("shop", "https://git.example.com/shop/**"), entry("blog", "https://git.example.com/blog/**")})
	require.NoError(t, err)
	for names, verified := range map[string]bool{"company": true, "shop": true, "blog": false, "blog shop": true, "unknown": false, "": false} {
		require.Equal(t, verified, all.Only(strings.Fields(names)).Bundle(time.Now(), signed.Content).Verified != "", names)
	}
}

// An entry of Rekor v2 has neither a time nor a promise, so only the timestamp dates the signature.
func TestLogEntryWithoutTime(t *testing.T) {
	for name, verified := range map[string]bool{"bundle/keyless with a timestamp": true, "bundle/keyless": false} {
		signed := signCase(t, name)
		var doc map[string]any
		require.NoError(t, json.Unmarshal(signed.Content, &doc))
		entry := doc["verificationMaterial"].(map[string]any)["tlogEntries"].([]any)[0].(map[string]any)
		delete(entry, "integratedTime")
		delete(entry, "inclusionPromise")
		content, err := json.Marshal(doc)
		require.NoError(t, err)
		got := newStore(t, sourceFor(signaturetest.Bundle, signed)).Bundle(time.Now(), content)
		require.Equal(t, verified, got.Verified != "", "%s: %s", name, got.Problem)
	}
}
