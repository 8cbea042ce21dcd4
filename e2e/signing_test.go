//go:build e2e

package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// Signatures are referrers: every client that has the image finds them, and a copy includes them.
func TestSignatures(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	name := p.addr + "/signed/image"
	must(t, nil, "crane", "push", imageTar(t), name+":1")
	digest := strings.TrimSpace(must(t, nil, "crane", "digest", name+":1"))
	alice, bob := t.TempDir(), t.TempDir()

	_, err := command(t, nil, "notation", "verify", alice, name+"@"+digest)
	require.ErrorContains(t, err, "no signature is associated")
	must(t, nil, "notation", "sign", bob, name+"@"+digest)
	must(t, nil, "notation", "sign", alice, name+"@"+digest)
	require.Contains(t, must(t, nil, "notation", "verify", alice, name+"@"+digest), "verified "+digest)
	require.Contains(t, must(t, nil, "notation", "verify", bob, name+"@"+digest), "verified "+digest)

	_, err = command(t, nil, "notation", "verify", t.TempDir(), name+"@"+digest)
	require.Error(t, err, "an unknown key is not trusted")

	must(t, nil, "oras", "cp", "-r", "--from-plain-http", "--to-plain-http", name+"@"+digest, p.addr+"/signed/copy:1")
	require.Contains(t, must(t, nil, "notation", "verify", alice, p.addr+"/signed/copy@"+digest), "verified "+digest)
	require.Equal(t, "1\n", must(t, nil, "crane", "ls", name), "no tag stands for a signature")
}

// cosign signs an image in the same way as the cosign program. It pushes a manifest whose layer is
// the signed payload, under a tag that is derived from the image's digest.
func cosign(t *testing.T, key *ecdsa.PrivateKey, repository, digest string) {
	payload := fmt.Sprintf(`{"critical":{"identity":{"docker-reference":""},"image":{"docker-manifest-digest":%q},"type":"cosign container image signature"},"optional":null}`, digest)
	sum := sha256.Sum256([]byte(payload))
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	require.NoError(t, err)
	dir := t.TempDir()
	text, notes := filepath.Join(dir, "payload"), filepath.Join(dir, "annotations")
	filetest.Write(t, text, payload)
	annotations, err := json.Marshal(map[string]map[string]string{text: {"dev.cosignproject.cosign/signature": base64.StdEncoding.EncodeToString(signature)}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(notes, annotations, 0o600))
	must(t, nil, "oras", "push", "--plain-http", "--disable-path-validation", "--annotation-file", notes, repository+":"+cosignTag(digest), text+":application/vnd.dev.cosign.simplesigning.v1+json")
}

func cosignTag(digest string) string { return strings.Replace(digest, ":", "-", 1) + ".sig" }

// cosignVerify verifies a signature created by cosign.
func cosignVerify(t *testing.T, key *ecdsa.PublicKey, repository, digest string) bool {
	var m v1.Manifest
	require.NoError(t, json.Unmarshal([]byte(must(t, nil, "crane", "manifest", repository+":"+cosignTag(digest))), &m))
	require.Len(t, m.Layers, 1)
	payload := must(t, nil, "crane", "blob", repository+"@"+string(m.Layers[0].Digest))
	require.Contains(t, payload, digest)
	signature, err := base64.StdEncoding.DecodeString(m.Layers[0].Annotations["dev.cosignproject.cosign/signature"])
	require.NoError(t, err)
	sum := sha256.Sum256([]byte(payload))
	return ecdsa.VerifyASN1(key, sum[:], signature)
}

// The cosign and Notary Project signatures of a Docker Hub image can be verified through the cache
// while Docker Hub is down, even if no client has requested the signatures before.
func TestMirroredSignatures(t *testing.T) {
	t.Parallel()
	hub, keys := serve(t, "--data", t.TempDir()), t.TempDir()
	source := hub.addr + "/library/app"
	must(t, nil, "crane", "push", imageTar(t), source+":1")
	digest := strings.TrimSpace(must(t, nil, "crane", "digest", source+":1"))
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	cosign(t, key, source, digest)
	must(t, nil, "notation", "sign", keys, source+"@"+digest)

	config := filetest.Temp(t, "config.yml", fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\nmirror: {registries: [{name: docker.io, url: 'http://%s'}]}\n", t.TempDir(), hub.addr))
	p := serve(t, "--config", config)
	name := p.addr + "/docker.io/library/app"
	must(t, nil, "crane", "pull", name+":1", filepath.Join(t.TempDir(), "image.tar"))
	requireLog(t, hub, ".sbom") // the last attachment that the cache requests
	hub.kill()

	require.Contains(t, must(t, nil, "notation", "verify", keys, name+"@"+digest), "verified "+digest)
	require.True(t, cosignVerify(t, &key.PublicKey, name, digest))
}
