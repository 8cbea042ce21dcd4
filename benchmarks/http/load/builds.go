package load

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// BuildRepositories is the number of repositories over which the builds are spread.
const BuildRepositories = 20

const buildLayerSize = 1000

var baseLayers = NewImage("base", 2, buildLayerSize).Layers

// Build is the image of a CI job, with two shared base layers and two layers of its own.
type Build struct {
	*Image
	Repository, Tag string
}

// NewBuild returns the nth build of a team.
func NewBuild(team string, n int) Build {
	tag := fmt.Sprint("build-", n)
	image := NewImage(tag, 2, buildLayerSize)
	image.Layers = slices.Concat(baseLayers, image.Layers)
	return Build{image.again(tag), fmt.Sprint(team, "/app-", n%BuildRepositories), tag}
}

// PushBuild pushes the blobs that the repository lacks, sets the build's tag, and moves "latest".
func (c *Client) PushBuild(ctx context.Context, b Build) error {
	for _, blob := range b.blobs() {
		exists := false
		var err error
		if slices.Contains(baseLayers, blob) {
			exists, err = c.HasBlob(ctx, b.Repository, blob)
		}
		if err == nil && !exists {
			err = c.PushBlob(ctx, b.Repository, blob, 0)
		}
		if err != nil {
			return err
		}
	}
	if err := c.PutManifest(ctx, b.Repository, b.Tag, b.Image); err != nil {
		return err
	}
	return c.PutManifest(ctx, b.Repository, "latest", b.Image)
}

// Sign attaches a signature to a build, in the format of cosign 2.
func (c *Client) Sign(ctx context.Context, b Build, key *ecdsa.PrivateKey) error {
	const format = `{"critical":{"identity":{"docker-reference":%q},"image":{"docker-manifest-digest":%q},` +
		`"type":"cosign container image signature"}}`
	payload := textBlob(fmt.Appendf(nil, format, b.Repository, b.Manifest.Digest))
	sum := sha256.Sum256(payload.unit)
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	if err != nil {
		return err
	}
	manifest, err := json.Marshal(map[string]any{
		"schemaVersion": 2, "mediaType": mediaManifest, "config": descriptor{mediaConfig, b.Config.Digest, b.Config.Size},
		"layers": []map[string]any{{
			"mediaType": "application/vnd.dev.cosign.simplesigning.v1+json", "digest": payload.Digest, "size": payload.Size,
			"annotations": map[string]string{"dev.cosignproject.cosign/signature": base64.StdEncoding.EncodeToString(signature)},
		}},
	})
	if err != nil {
		return err
	}
	tag := strings.Replace(b.Manifest.Digest, ":", "-", 1) + ".sig"
	return c.PushImage(ctx, b.Repository, tag, &Image{Config: b.Config, Layers: []*Blob{payload}, Manifest: textBlob(manifest)})
}

var bearerRealm = regexp.MustCompile(`^Bearer realm="([^"]+)"`)

// FetchToken follows the registry's challenge to get a bearer token for a repository, as docker
// does before each push or pull.
func (c *Client) FetchToken(ctx context.Context, repo string) error {
	anonymous := &Client{base: c.base, http: c.http}
	resp, err := anonymous.call(ctx, request{method: http.MethodGet, path: "/v2/", wants: []int{http.StatusUnauthorized}})
	if err != nil {
		return err
	}
	challenge := resp.Header.Get("WWW-Authenticate")
	realm := bearerRealm.FindStringSubmatch(challenge)
	if realm == nil {
		return fmt.Errorf("GET /v2/: %q is not a bearer challenge", challenge)
	}
	address := realm[1] + "?scope=repository:" + repo + ":pull,push"
	_, err = c.call(ctx, request{method: http.MethodGet, path: address, wants: []int{http.StatusOK}})
	return err
}
