package load

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
)

// Image is an image to push: blobs and a manifest.
type Image struct {
	Config *Blob
	Layers []*Blob

	Manifest *Blob
}

type descriptor struct {
	MediaType string `json:"mediaType"`
	Digest    string `json:"digest"`
	Size      int64  `json:"size"`
}

// NewImage returns an image with layers of the given size in bytes.
func NewImage(seed string, layers int, size int64) *Image {
	config, _ := json.Marshal(map[string]any{"architecture": "amd64", "os": "linux", "comment": seed, "padding": fmt.Sprintf("%01800d", 0)})
	i := &Image{Config: textBlob(config)}
	for n := range layers {
		i.Layers = append(i.Layers, NewBlob(fmt.Sprintf("%s layer %d", seed, n), size))
	}
	i.describe(seed)
	return i
}

// NewTinyImage returns an image whose configuration and single layer have about 100 bytes each.
func NewTinyImage(seed string) *Image {
	config := fmt.Appendf(nil, `{"architecture":"amd64","os":"linux","comment":%q}`, seed)
	i := &Image{Config: textBlob(config), Layers: []*Blob{NewBlob(seed, 100)}}
	i.describe(seed)
	return i
}

// again returns an image with the same blobs and a different manifest.
func (i *Image) again(seed string) *Image {
	other := *i
	other.describe(seed)
	return &other
}

func (i *Image) describe(seed string) {
	of := func(mediaType string, b *Blob) descriptor { return descriptor{mediaType, b.Digest, b.Size} }
	layers := []descriptor{}
	for _, l := range i.Layers {
		layers = append(layers, of(mediaLayer, l))
	}
	text, _ := json.Marshal(map[string]any{
		"schemaVersion": 2, "mediaType": mediaManifest, "config": of(mediaConfig, i.Config), "layers": layers,
		"annotations": map[string]string{"seed": seed},
	})
	i.Manifest = textBlob(text)
}

func (i *Image) blobs() []*Blob { return append([]*Blob{i.Config}, i.Layers...) }

// PushImage pushes the blobs of an image sequentially, and then its manifest with a tag.
func (c *Client) PushImage(ctx context.Context, repo, tag string, i *Image) error {
	for _, b := range i.blobs() {
		if err := c.PushBlob(ctx, repo, b, 0); err != nil {
			return err
		}
	}
	return c.PutManifest(ctx, repo, tag, i)
}

// PullImage pulls an image as docker does: it requests the manifest by tag, then the manifest by
// digest, and then the blobs.
func (c *Client) PullImage(ctx context.Context, repo, tag string, i *Image) error {
	if err := c.HeadManifest(ctx, repo, tag, i); err != nil {
		return err
	}
	if err := c.GetManifest(ctx, repo, i.Manifest.Digest, i); err != nil {
		return err
	}
	for _, b := range i.blobs() {
		if err := c.PullBlob(ctx, repo, b); err != nil {
			return err
		}
	}
	return nil
}

func manifestPath(repo, reference string) string { return "/v2/" + repo + "/manifests/" + reference }

var acceptManifest = map[string]string{"Accept": mediaManifest}

// PutManifest pushes the manifest of an image whose blobs exist.
func (c *Client) PutManifest(ctx context.Context, repo, reference string, i *Image) error {
	resp, err := c.call(ctx, request{method: http.MethodPut, path: manifestPath(repo, reference), body: i.Manifest.Reader(0, i.Manifest.Size),
		length: i.Manifest.Size, header: map[string]string{"Content-Type": mediaManifest}, wants: []int{http.StatusCreated}})
	return checkDigest(resp, err, i.Manifest.Digest)
}

// HeadManifest verifies the digest of a tag with a HEAD request.
func (c *Client) HeadManifest(ctx context.Context, repo, reference string, i *Image) error {
	resp, err := c.call(ctx, request{method: http.MethodHead, path: manifestPath(repo, reference), header: acceptManifest, wants: []int{http.StatusOK}})
	if err != nil {
		return err
	}
	if got := resp.Header.Get("Docker-Content-Digest"); got != i.Manifest.Digest || resp.ContentLength != i.Manifest.Size {
		return fmt.Errorf("HEAD %s reports %q with %d bytes, expected %s with %d bytes", resp.Request.URL.Path, got, resp.ContentLength, i.Manifest.Digest, i.Manifest.Size)
	}
	return nil
}

// GetManifest pulls and verifies a manifest.
func (c *Client) GetManifest(ctx context.Context, repo, reference string, i *Image) error {
	resp, err := c.do(ctx, request{method: http.MethodGet, path: manifestPath(repo, reference), header: acceptManifest, wants: []int{http.StatusOK}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(io.LimitReader(resp.Body, i.Manifest.Size+1))
	if err == nil && !bytes.Equal(got, i.Manifest.unit) {
		err = fmt.Errorf("GET %s returned a different manifest than was pushed", resp.Request.URL.Path)
	}
	return err
}

// DeleteManifest deletes a manifest by its digest.
func (c *Client) DeleteManifest(ctx context.Context, repo string, i *Image) error {
	_, err := c.call(ctx, request{method: http.MethodDelete, path: manifestPath(repo, i.Manifest.Digest), wants: []int{http.StatusAccepted}})
	return err
}

// Missing verifies that a manifest does not exist.
func (c *Client) Missing(ctx context.Context, repo, reference string) error {
	_, err := c.call(ctx, request{method: http.MethodGet, path: manifestPath(repo, reference), header: acceptManifest, wants: []int{http.StatusNotFound}})
	return err
}

var nextLink = regexp.MustCompile(`<([^>]*)>; *rel="?next"?`)

// walk reads the paginated list at path, and returns the names in it. key is the JSON field that
// holds the names in each page, such as "tags". last and size are sent as the query parameters
// "last" and "n", unless they are empty or 0. pages limits the number of pages to read, and 0 means
// no limit.
func (c *Client) walk(ctx context.Context, path, last string, size, pages int, key string) ([]string, error) {
	q := url.Values{}
	if size > 0 {
		q.Set("n", strconv.Itoa(size))
	}
	if last != "" {
		q.Set("last", last)
	}
	address := path
	if len(q) > 0 {
		address += "?" + q.Encode()
	}
	var names []string
	for page := 0; address != "" && (pages <= 0 || page < pages); page++ {
		resp, err := c.do(ctx, request{method: http.MethodGet, path: address, wants: []int{http.StatusOK}})
		if err != nil {
			return nil, err
		}
		var answer map[string]json.RawMessage
		if err := getJSON(resp, &answer); err != nil {
			return nil, err
		}
		var some []string
		if err := json.Unmarshal(answer[key], &some); err != nil {
			return nil, wrap(resp, err)
		}
		names = append(names, some...)
		address = ""
		if m := nextLink.FindStringSubmatch(resp.Header.Get("Link")); m != nil {
			next, err := resp.Request.URL.Parse(m[1])
			if err != nil {
				return nil, wrap(resp, err)
			}
			address = next.String()
		}
	}
	return names, nil
}

// Tags lists the tags of a repository. If after is not empty, the list starts after that tag. size
// is the page size, and 0 selects the registry's default. pages limits the number of pages to read,
// and 0 means no limit.
func (c *Client) Tags(ctx context.Context, repo, after string, size, pages int) ([]string, error) {
	return c.walk(ctx, "/v2/"+repo+"/tags/list", after, size, pages, "tags")
}

// Catalog lists the names of repositories. Its parameters work like those of Tags.
func (c *Client) Catalog(ctx context.Context, last string, size, pages int) ([]string, error) {
	return c.walk(ctx, "/v2/_catalog", last, size, pages, "repositories")
}

// sameNames returns an error unless got and want hold the same names. want must be sorted, but got
// may be in any order.
func sameNames(got, want []string) error {
	got = slices.Clone(got)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the %d listed names differ from the %d that were pushed", len(got), len(want))
	}
	return nil
}
