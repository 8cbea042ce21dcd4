package signaturetest

import (
	"crypto"
	"crypto/elliptic"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

// Signer signs any number of manifests with one key, like "cosign sign --key".
type Signer struct {
	// KeyFile is the path of the public key.
	KeyFile string

	t   testing.TB
	key crypto.Signer
}

// NewSigner returns a Signer with a new key.
func NewSigner(t testing.TB) *Signer {
	s := &Signer{KeyFile: filepath.Join(t.TempDir(), "cosign.pub"), t: t, key: newKey(t, elliptic.P256())}
	require.NoError(t, os.WriteFile(s.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: publicDER(t, s.key)}), 0o600))
	return s
}

func (s *Signer) recipe(target v1.Descriptor, predicate string) *recipe {
	return &recipe{t: s.t, target: target, key: s.key, opts: crypto.SHA256, predicate: predicate, edit: func(object) {}}
}

// Bundle returns a signature as a Sigstore bundle.
func (s *Signer) Bundle(target v1.Descriptor) []byte { return s.recipe(target, "").bundle(nil) }

// Attestation returns a Sigstore bundle with a signed in-toto statement about the manifest target.
// predicate is the statement's predicate type.
func (s *Signer) Attestation(target v1.Descriptor, predicate string) []byte {
	return s.recipe(target, predicate).bundle(nil)
}

// Legacy returns the layer of a signature in cosign's legacy format, and the layer's annotations.
func (s *Signer) Legacy(target v1.Descriptor) (payload []byte, annotations map[string]string) {
	return s.recipe(target, "").legacy(nil)
}
