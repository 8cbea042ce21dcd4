package load

import (
	"context"
	"fmt"
	"net/http"

	"golang.org/x/sync/errgroup"
)

// modelParts is the number of ranges that Ollama fetches at once.
const modelParts = 16

// PullModel replays the requests with which Ollama 0.24 pulls an image, except that it splits even
// a small layer into 16 parts.
func (c *Client) PullModel(ctx context.Context, repo, tag string, i *Image) error {
	if err := c.GetManifest(ctx, repo, tag, i); err != nil {
		return err
	}
	for _, layer := range i.Layers {
		if err := c.pullParts(ctx, repo, layer); err != nil {
			return err
		}
	}
	return c.PullBlob(ctx, repo, i.Config)
}

func (c *Client) pullParts(ctx context.Context, repo string, b *Blob) error {
	address, err := c.locateParts(ctx, repo, b)
	if err != nil {
		return err
	}
	parts, ctx := errgroup.WithContext(ctx)
	for i := range int64(modelParts) {
		start, end := i*b.Size/modelParts, (i+1)*b.Size/modelParts
		parts.Go(func() error {
			header := map[string]string{"Range": fmt.Sprintf("bytes=%d-%d", start, end-1)}
			resp, err := c.do(ctx, request{method: http.MethodGet, path: address, header: header, wants: []int{http.StatusPartialContent}})
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return wrap(resp, b.Check(resp.Body, start, end-start, true))
		})
	}
	return parts.Wait()
}

// locateParts returns the Location of a blob. Ollama fails without one, but the replay then uses
// the blob's own address, so that it can measure every registry.
func (c *Client) locateParts(ctx context.Context, repo string, b *Blob) (string, error) {
	r := request{
		method: http.MethodHead, path: blobPath(repo, b.Digest),
		header: map[string]string{"User-Agent": "ollama/0.24.0"}, wants: []int{http.StatusOK},
	}
	if _, err := c.call(ctx, r); err != nil {
		return "", err
	}
	r.method = http.MethodGet
	resp, err := c.do(ctx, r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.Header.Get("Location") == "" {
		return r.path, nil
	}
	return location(resp, nil)
}
