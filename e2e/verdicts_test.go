//go:build e2e

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	orascontent "oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// placement is a way to attach a signature to an image.
type placement int

const (
	asUsual      placement = iota // where the verifier for the signature's format looks for it
	onChildOnly                   // attached as usual, but the test verifies the image's unsigned index
	inWrongPlace                  // under a tag in which the verifier expects no such signature
)

// The web page shows a signature as verified only if cosign or notation accepts the signature. The
// page may reject a signature that these tools accept, but only in the test cases that set
// Stricter.
func TestVerdictsAgreeWithCosignAndNotation(t *testing.T) {
	t.Parallel()
	type trial struct {
		signaturetest.Case
		placement
		signed signaturetest.Signed
	}
	var trials []trial
	for _, c := range signaturetest.Cases() {
		trials = append(trials, trial{Case: c})
		if strings.HasSuffix(c.Name, "/certificate") {
			child, misplaced := c, c
			child.Name, child.Problem = c.Name+" of one platform", "not signed"
			misplaced.Name, misplaced.Problem = c.Name+" in the wrong place", "would not find it"
			trials = append(trials, trial{Case: child, placement: onChildOnly}, trial{Case: misplaced, placement: inWrongPlace})
		}
	}

	// Every trial has its own keys, so one registry can trust them all.
	config := orascontent.NewDescriptorFromBytes(v1.MediaTypeImageConfig, []byte("{}"))
	manifest := registrytest.ManifestOf(config)
	image := orascontent.NewDescriptorFromBytes(manifest.MediaType, mustJSON(t, manifest))
	var sources []map[string]any
	for i := range trials {
		trials[i].signed = trials[i].Sign(t, image)
		switch s := &trials[i].signed; {
		case s.Key != "":
			sources = append(sources, map[string]any{"file": s.Key})
		case trials[i].Format == signaturetest.Notation:
			sources = append(sources, map[string]any{"file": s.CA, "timestamps": s.TSA})
		default:
			sources = append(sources, map[string]any{"file": s.TrustedRoot, "issuer": signaturetest.Issuer, "identities": []string{signaturetest.Identity}})
		}
	}
	settings := filetest.Temp(t, "config.yml", fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\nsignatures: %s\n", t.TempDir(), mustJSON(t, sources)))
	p := serve(t, "--config", settings)

	for i, trial := range trials {
		t.Run(trial.Name, func(t *testing.T) {
			name := fmt.Sprint("app", i)
			repository, err := remote.NewRepository(p.addr + "/" + name)
			require.NoError(t, err)
			repository.PlainHTTP = true
			push := func(mediaType string, data []byte, tag string) v1.Descriptor {
				d := orascontent.NewDescriptorFromBytes(mediaType, data)
				require.NoError(t, repository.Push(t.Context(), d, bytes.NewReader(data)))
				if tag != "" {
					require.NoError(t, repository.Tag(t.Context(), d, tag))
				}
				return d
			}
			push(config.MediaType, []byte("{}"), "")
			target := push(manifest.MediaType, mustJSON(t, manifest), "")

			signature, tag := manifest, ""
			signature.Layers = []v1.Descriptor{push(string(trial.Format), trial.signed.Content, "")}
			signature.Layers[0].Annotations = trial.signed.Annotations
			switch trial.Format {
			case signaturetest.Legacy:
				tag = cosignTag(string(image.Digest))
			case signaturetest.Bundle:
				signature.Subject, signature.ArtifactType, signature.Config.MediaType = &image, string(trial.Format), v1.MediaTypeEmptyJSON
			case signaturetest.Notation:
				signature.Subject, signature.Config.MediaType = &image, "application/vnd.cncf.notary.signature"
			}
			if trial.placement == inWrongPlace {
				signature.Subject, tag = nil, strings.TrimSuffix(cosignTag(string(image.Digest)), ".sig")+".sbom"
			}
			push(signature.MediaType, mustJSON(t, signature), tag)
			if trial.placement == onChildOnly {
				target.Platform = &v1.Platform{OS: "linux", Architecture: "amd64"}
				target = push(v1.MediaTypeImageIndex, mustJSON(t, registrytest.IndexOf(target)), "")
			}

			verified, problem := pageVerdict(t, p, name, target.Digest)
			require.Equal(t, trial.Problem == "", verified, problem)
			require.Contains(t, problem, trial.Problem)

			reference := p.addr + "/" + name + "@" + string(target.Digest)
			if trial.Format == signaturetest.Notation {
				err = verifyWithNotation(t, &trial.signed, reference)
			} else {
				err = verifyWithCosign(t, &trial.signed, reference)
			}
			t.Logf("the page: %q; the verifier: %v", problem, err)
			require.Equal(t, verified || trial.Stricter, err == nil)
		})
	}
}

// The web page reads the signatures and SBOMs that cosign itself writes, in both formats.
func TestPageReadsCosignOutput(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key, sbom, settings := filepath.Join(dir, "release"), filepath.Join(dir, "sbom.json"), filepath.Join(dir, "config.yml")
	require.NoError(t, runCosign(t, "generate-key-pair", "--output-key-prefix", key))
	filetest.Write(t, sbom, `{"spdxVersion":"SPDX-2.3","packages":[{"name":"openssl","versionInfo":"3"}]}`)
	filetest.Write(t, settings, fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\nsignatures: [{file: %s.pub}]\n", t.TempDir(), key))
	p := serve(t, "--config", settings)
	// cosign would download a trusted root if it had none.
	root := signaturetest.Cases()[0].Sign(t, v1.Descriptor{}).TrustedRoot
	for name, bundles := range map[string]bool{"bundle": true, "legacy": false} {
		d := p.api(t).Push(name, registrytest.Index()).Digest.String()
		flags := []string{
			"--key", key + ".key", "--yes", "--allow-http-registry", "--use-signing-config=false", "--tlog-upload=false",
			fmt.Sprint("--new-bundle-format=", bundles), p.addr + "/" + name + "@" + d,
		}
		if bundles {
			flags = append(flags, "--trusted-root", root)
		}
		require.NoError(t, runCosign(t, append([]string{"attest", "--type", "spdx", "--predicate", sbom}, flags...)...))
		verified, _ := pageVerdict(t, p, name, digest.Digest(d))
		require.False(t, verified, "an attestation is not a signature")
		require.NoError(t, runCosign(t, append([]string{"sign"}, flags...)...))
		verified, problem := pageVerdict(t, p, name, digest.Digest(d))
		require.True(t, verified, problem)
		var page struct{ Packages []struct{ Name string } }
		p.api(t).GetJSON("/ui/packages/"+name+"@"+d, &page)
		require.Equal(t, []struct{ Name string }{{"openssl"}}, page.Packages, name)
	}
}

func mustJSON(t *testing.T, v any) []byte {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return text
}

// pageVerdict returns the verdict of the web page on an image with at most one signature.
func pageVerdict(t *testing.T, p *process, repository string, d digest.Digest) (verified bool, problem string) {
	var page struct {
		Signatures []struct{ Verified, Problem string }
	}
	p.api(t).GetJSON("/ui/image/"+repository+"@"+string(d), &page)
	if len(page.Signatures) == 0 {
		return false, "not signed"
	}
	require.Len(t, page.Signatures, 1)
	return page.Signatures[0].Verified != "", page.Signatures[0].Problem
}

// runCosign runs a cosign command offline. A request to anything but the registry goes to a local
// server, and fails the test.
func runCosign(t *testing.T, args ...string) error {
	trap := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("cosign tried to contact another service: %s %s", r.Method, r.URL)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer trap.Close()
	env := []string{"HOME=" + t.TempDir(), "COSIGN_PASSWORD=", "TUF_MIRROR=" + trap.URL, "HTTPS_PROXY=" + trap.URL, "HTTP_PROXY=" + trap.URL, "NO_PROXY=127.0.0.1", "no_proxy=127.0.0.1"}
	_, err := command(t, env, "cosign", args...)
	return err
}

func verifyWithCosign(t *testing.T, s *signaturetest.Signed, reference string) error {
	args := []string{"verify", "--allow-http-registry", "--trusted-root", s.TrustedRoot, "--insecure-ignore-sct"}
	if s.Key != "" {
		args = append(args, "--key", s.Key, "--signature-digest-algorithm", fmt.Sprint("sha", 8*s.Hash.Size()))
	} else {
		args = append(args, "--certificate-oidc-issuer", signaturetest.Issuer, "--certificate-identity", signaturetest.Identity)
	}
	if !s.Logged {
		args = append(args, "--insecure-ignore-tlog")
	}
	if s.Timestamped {
		args = append(args, "--use-signed-timestamps")
	}
	return runCosign(t, append(args, reference)...)
}

func verifyWithNotation(t *testing.T, s *signaturetest.Signed, reference string) error {
	dir := t.TempDir()
	for kind, file := range map[string]string{"ca": s.CA, "tsa": s.TSA} {
		store := filepath.Join(dir, "truststore", "x509", kind, "tests")
		certificates := filetest.Read(t, file)
		require.NoError(t, os.MkdirAll(store, 0o700))
		filetest.Write(t, filepath.Join(store, "cert.pem"), certificates)
	}
	_, err := command(t, nil, "notation", "verify", dir, reference)
	return err
}
