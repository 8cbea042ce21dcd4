package load

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

const mediaIndex = "application/vnd.oci.image.index.v1+json"

// PushRelease pushes an index of two tiny platforms under the given tags, and returns its digest.
func (c *Client) PushRelease(ctx context.Context, repo string, tags ...string) (string, error) {
	var platforms []map[string]any
	for _, architecture := range []string{"amd64", "arm64"} {
		image := NewTinyImage(fmt.Sprint(tags, architecture))
		if err := c.PushImage(ctx, repo, image.Manifest.Digest, image); err != nil {
			return "", err
		}
		platforms = append(platforms, map[string]any{
			"mediaType": mediaManifest, "digest": image.Manifest.Digest, "size": image.Manifest.Size,
			"platform": map[string]string{"os": "linux", "architecture": architecture},
		})
	}
	text, err := json.Marshal(map[string]any{"schemaVersion": 2, "mediaType": mediaIndex, "manifests": platforms})
	if err != nil {
		return "", err
	}
	index := textBlob(text)
	for _, tag := range tags {
		resp, err := c.call(ctx, request{
			method: http.MethodPut, path: manifestPath(repo, tag), body: index.Reader(0, index.Size), length: index.Size,
			header: map[string]string{"Content-Type": mediaIndex}, wants: []int{http.StatusCreated},
		})
		if err := checkDigest(resp, err, index.Digest); err != nil {
			return "", err
		}
	}
	return index.Digest, nil
}

// Post sends a JSON request to the API of this project's web pages.
func (c *Client) Post(ctx context.Context, path string, fields map[string]any) error {
	text, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	body := textBlob(text)
	_, err = c.call(ctx, request{
		method: http.MethodPost, path: path, body: body.Reader(0, body.Size), length: body.Size,
		header: map[string]string{"Content-Type": "application/json"}, wants: []int{http.StatusOK},
	})
	return err
}
