//go:build e2e

package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// content returns size incompressible bytes that depend only on the seed.
func content(seed byte, size int64) io.Reader {
	return io.LimitReader(rand.NewChaCha8([32]byte{seed}), size)
}

// upload is a blob upload with the usual requests: POST, PATCH, PUT.
type upload struct {
	location string
}

func beginUpload(p *process, repo string) (*upload, error) {
	r, err := p.api(nil).TryExpect(http.StatusAccepted, http.MethodPost, "/v2/"+repo+"/blobs/uploads/", nil)
	if err != nil {
		return nil, err
	}
	return &upload{r.Header.Get("Location")}, nil
}

// path returns the path for querying the upload's status.
func (u *upload) path() string {
	l, err := url.Parse(u.location)
	if err != nil {
		return ""
	}
	return l.RequestURI()
}

// patch sends all of r.
func (u *upload) patch(r io.Reader) error {
	return u.send(http.MethodPatch, u.location, io.NopCloser(r), http.StatusAccepted)
}

func (u *upload) put(digest string) error {
	l, err := url.Parse(u.location)
	if err != nil {
		return err
	}
	q := l.Query()
	q.Set("digest", digest)
	l.RawQuery = q.Encode()
	return u.send(http.MethodPut, l.String(), nil, http.StatusCreated)
}

func (u *upload) send(method, location string, body io.Reader, want int) error {
	r, err := registrytest.New(nil, "").TryExpect(want, method, location, body)
	if err != nil {
		return err
	}
	u.location = r.Header.Get("Location")
	return nil
}

// pushBlob pushes a blob and returns its digest.
func pushBlob(p *process, repo string, r io.Reader) (string, error) {
	u, err := beginUpload(p, repo)
	if err != nil {
		return "", err
	}
	h := sha256.New()
	if err := u.patch(io.TeeReader(r, h)); err != nil {
		return "", err
	}
	digest := "sha256:" + hex.EncodeToString(h.Sum(nil))
	return digest, u.put(digest)
}

func mustPushBlob(t *testing.T, p *process, repo string, r io.Reader) (digest string) {
	t.Helper()
	digest, err := pushBlob(p, repo, r)
	require.NoError(t, err)
	return digest
}

// pullBlob reads an entire blob, and returns the digest and size of the received bytes.
func pullBlob(p *process, repo, digest string) (got string, size int64, err error) {
	resp, err := http.Get(p.url("/v2/" + repo + "/blobs/" + digest))
	if err != nil {
		return "", 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", 0, fmt.Errorf("GET %s: %s", digest, resp.Status)
	}
	h := sha256.New()
	size, err = io.Copy(h, resp.Body)
	return "sha256:" + hex.EncodeToString(h.Sum(nil)), size, err
}

func requireBlob(t *testing.T, p *process, repo, digest string, size int64) {
	t.Helper()
	got, n, err := pullBlob(p, repo, digest)
	require.NoError(t, err)
	require.Equal(t, size, n)
	require.Equal(t, digest, got)
}
