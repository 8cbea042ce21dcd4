package registrytest

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

// manifestTypes has several types, because pull rules tell a pull from a pusher's check by that.
const manifestTypes = v1.MediaTypeImageManifest + ", " + v1.MediaTypeImageIndex

// TryPushBlob uploads a blob with one POST, and with a further PUT if the registry asks for it.
func (c Client) TryPushBlob(repository string, b Blob) error {
	c = c.With("Content-Type", "application/octet-stream")
	path := "/v2/" + repository + "/blobs/uploads/?digest=" + b.Digest.String()
	r, err := c.TryExpect(http.StatusCreated, http.MethodPost, path, bytes.NewReader(b.Content))
	if r.Response == nil || r.StatusCode != http.StatusAccepted {
		return err
	}
	location, err := r.Location()
	if err != nil {
		return err
	}
	// The location can have a public name, which a test must not contact.
	location.Scheme = r.Request.URL.Scheme
	location.Host = r.Request.URL.Host
	query := location.Query()
	query.Set("digest", b.Digest.String())
	location.RawQuery = query.Encode()
	_, err = c.TryExpect(http.StatusCreated, http.MethodPut, location.String(), bytes.NewReader(b.Content))
	return err
}

// PushBlob uploads a blob, and returns its descriptor.
func (c Client) PushBlob(repository string, b Blob) v1.Descriptor {
	c.t.Helper()
	require.NoError(c.t, c.TryPushBlob(repository, b))
	return b.Descriptor
}

// TryPush pushes a manifest to each tag, or by digest if there is no tag. It first pushes the
// manifest's children by digest, and uploads all blobs, even those that the registry has.
func (c Client) TryPush(repository string, m Manifest, tags ...string) error {
	for _, child := range m.Children {
		if err := c.TryPush(repository, child); err != nil {
			return err
		}
	}
	for _, b := range m.Blobs {
		if err := c.TryPushBlob(repository, b); err != nil {
			return err
		}
	}
	if len(tags) == 0 {
		return c.TryPutManifest(repository, m.Digest.String(), m.Blob)
	}
	for _, tag := range tags {
		if err := c.TryPutManifest(repository, tag, m.Blob); err != nil {
			return err
		}
	}
	return nil
}

// TryPutManifest pushes only the manifest itself to a tag or a digest.
func (c Client) TryPutManifest(repository, reference string, manifest Blob) error {
	path := "/v2/" + repository + "/manifests/" + reference
	_, err := c.TryExpect(http.StatusCreated, http.MethodPut, path, bytes.NewReader(manifest.Content), "Content-Type", manifest.MediaType)
	return err
}

// Push requires that TryPush succeeds, and returns m.
func (c Client) Push(repository string, m Manifest, tags ...string) Manifest {
	c.t.Helper()
	require.NoError(c.t, c.TryPush(repository, m, tags...))
	return m
}

// TryPull pulls a tag or a digest with all children and blobs. It returns an error unless every
// byte is the same as in want.
func (c Client) TryPull(repository, reference string, want Manifest) error {
	if err := c.With("Accept", manifestTypes).compare("/v2/"+repository+"/manifests/"+reference, want.Blob); err != nil {
		return err
	}
	for _, child := range want.Children {
		if err := c.TryPull(repository, child.Digest.String(), child); err != nil {
			return err
		}
	}
	for _, b := range want.Blobs {
		if err := c.compare("/v2/"+repository+"/blobs/"+b.Digest.String(), b); err != nil {
			return err
		}
	}
	return nil
}

// Pull requires that TryPull succeeds.
func (c Client) Pull(repository, reference string, want Manifest) {
	c.t.Helper()
	require.NoError(c.t, c.TryPull(repository, reference, want))
}

func (c Client) compare(path string, want Blob) error {
	r, err := c.TryExpect(http.StatusOK, http.MethodGet, path, nil)
	if err == nil && !bytes.Equal(r.Content, want.Content) {
		return fmt.Errorf("GET %s: the content is %s instead of %s", path, digest.FromBytes(r.Content), want.Digest)
	}
	return err
}
