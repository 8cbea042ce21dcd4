package remote

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"mime"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
)

// Referrers returns all referrers of the manifest d, sorted by their digests. It uses the referrers
// API or, if the registry lacks that API, the fallback tag (see referrersTag).
func (u *Endpoint) Referrers(ctx context.Context, repository string, d digest.Digest) ([]v1.Descriptor, error) {
	all, err := u.referrersFromAPI(ctx, repository, d)
	// A 404 that is not in a registry's error format has two possible causes: the registry lacks
	// the referrers API, or the registry is down and a proxy has responded. Assume an outage only
	// if the request for the fallback tag, below, gets such a 404 too.
	down := errors.Is(err, ErrProxyNotFound)
	if len(all) == 0 && lacksReferrersAPI(err) {
		err = u.pages(ctx, repository, "manifests/"+referrersTag(d), func(_ http.Header, content []byte) error {
			if d.Algorithm().FromBytes(content) == d {
				// GitLab interprets the fallback tag as a digest, and sends the image's own
				// manifest instead of a list of referrers.
				return nil
			}
			return addReferrers(&all, content)
		})
	}
	switch {
	case down && errors.Is(err, ErrProxyNotFound):
		err = &Error{Upstream: u.URL.Host, Status: http.StatusNotFound, Err: err}
	case errors.Is(err, ErrNotFound):
		err = nil
	}
	all = slices.DeleteFunc(all, func(r v1.Descriptor) bool { return r.Digest.Validate() != nil })
	return SortUnique(all), err
}

// referrersFromAPI reads the pages of the referrers API.
func (u *Endpoint) referrersFromAPI(ctx context.Context, repository string, d digest.Digest) ([]v1.Descriptor, error) {
	all := []v1.Descriptor{}
	err := u.pages(ctx, repository, "referrers/"+d.String(), func(h http.Header, content []byte) error {
		if t, _, _ := mime.ParseMediaType(h.Get("Content-Type")); t != v1.MediaTypeImageIndex && !isIndex(content) {
			return errNoIndex
		}
		return addReferrers(&all, content)
	})
	return all, err
}

// errNoIndex means that the response to a request for referrers is not an index.
var errNoIndex = errors.New("the response is not an image index")

// lacksReferrersAPI reports whether an error shows that a registry lacks the referrers API. Some
// such registries send a web page instead of an error response, or redirect to a web page. Harbor
// before 2.8 responds with status 401, but without a challenge.
func lacksReferrersAPI(err error) bool {
	if errors.Is(err, ErrNotFound) || errors.Is(err, errNoIndex) || errors.Is(err, errRedirectTarget) {
		return true
	}
	unsupported := []int{http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotAcceptable, http.StatusNotImplemented}
	refused, ok := errors.AsType[*Error](err)
	return ok && (refused.unchallenged || slices.Contains(unsupported, refused.Status))
}

// referrersTag returns the tag under which a registry without the referrers API stores the list of
// referrers. The OCI specification calls this the Referrers Tag Schema.
func referrersTag(d digest.Digest) string {
	algorithm, encoded := d.Algorithm().String(), d.Encoded()
	return strings.Map(func(r rune) rune {
		if r == '_' || r == '.' || r == '-' || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' {
			return r
		}
		return '-'
	}, algorithm[:min(32, len(algorithm))]+"-"+encoded[:min(64, len(encoded))])
}

// isIndex reports whether content is an OCI image index. The content must be inspected because some
// servers send an index with a generic Content-Type.
func isIndex(content []byte) bool {
	var index struct {
		SchemaVersion int
		MediaType     string
		Manifests     json.RawMessage
	}
	return json.Unmarshal(content, &index) == nil && index.SchemaVersion == 2 && index.Manifests != nil &&
		(index.MediaType == "" || index.MediaType == v1.MediaTypeImageIndex)
}

// addReferrers parses content as an image index, and appends the index's entries to *all.
func addReferrers(all *[]v1.Descriptor, content []byte) error {
	var page v1.Index
	err := jsonlimit.Unmarshal(content, &page, maxValues)
	if len(*all)+len(page.Manifests) > maxListedReferrers {
		return jsonlimit.ErrTooManyValues
	}
	*all = append(*all, page.Manifests...)
	return err
}

// SortUnique sorts referrers by digest and removes duplicates.
func SortUnique(all []v1.Descriptor) []v1.Descriptor {
	slices.SortStableFunc(all, func(a, b v1.Descriptor) int { return cmp.Compare(a.Digest, b.Digest) })
	return slices.CompactFunc(all, func(a, b v1.Descriptor) bool { return a.Digest == b.Digest })
}
