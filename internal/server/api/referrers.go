package api

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	defaultReferrers  = 1000    // default page size
	maxReferrersBytes = 4 << 20 // maximum size of a page in bytes
	// firstReferrersBatch is the number of descriptors that the first read fetches. Each further
	// read fetches twice as many. The first batch is small because a descriptor's annotations can
	// be as large as a manifest.
	firstReferrersBatch = 16
	// maxReferrersRead limits how many descriptors are read to fill one page. The limit matters if
	// the client filters by artifactType and few descriptors match.
	maxReferrersRead = 10000
)

// encodedIndex is an index with encoded descriptors, because decoded annotations can take ten times
// as much memory.
type encodedIndex struct {
	SchemaVersion int               `json:"schemaVersion"`
	MediaType     string            `json:"mediaType"`
	Manifests     []json.RawMessage `json:"manifests"`
}

// referrers lists the manifests whose subject is the requested digest ("Listing Referrers").
func (c *call) referrers() error {
	n, err := c.pageSize(defaultReferrers, defaultListSize)
	if err != nil {
		return err
	}
	// Query decoding turns an unescaped "+", as in "+json", into a space. Turn it back, which is
	// safe because no media type contains a space.
	wanted := strings.ReplaceAll(c.query.Get("artifactType"), " ", "+")
	var after digest.Digest
	if last := c.query.Get("last"); last != "" {
		if after, err = parseDigest(last); err != nil {
			return err
		}
	}
	ctx, release := store.AsWorker(c.r.Context())
	defer release()
	index := encodedIndex{SchemaVersion: 2, MediaType: v1.MediaTypeImageIndex, Manifests: []json.RawMessage{}}
	more := n > 0
	size := 0
	for batch, read := firstReferrersBatch, 0; more && len(index.Manifests) < n && size < maxReferrersBytes && read < maxReferrersRead; batch = min(2*batch, maxReferrersRead) {
		var page []v1.Descriptor
		page, more, err = c.readReferrers(ctx, wanted, after, min(batch, n-len(index.Manifests)))
		if err != nil {
			return err
		}
		if len(page) == 0 {
			break
		}
		for i, d := range page {
			// The store has already filtered by artifactType, unless that value is empty. Filter
			// again for that case, because a client that sends an empty artifactType wants only the
			// manifests without a type.
			if !c.query.Has("artifactType") || d.ArtifactType == wanted {
				text, err := json.Marshal(d)
				if err != nil {
					return err
				}
				if size > 0 && size+len(text) > maxReferrersBytes {
					page = page[:i]
					more = true
					size = maxReferrersBytes
					break
				}
				size += len(text)
				index.Manifests = append(index.Manifests, text)
			}
			after = d.Digest
		}
		read += len(page)
	}
	release() // A slow client must not keep the slot.
	if c.query.Has("artifactType") {
		c.w.Header().Set("OCI-Filters-Applied", "artifactType")
	}
	if more && n > 0 && after != "" {
		c.link("/v2/"+c.requestedName+"/referrers/"+c.digest.String(), after.String(), n)
	}
	return c.json(v1.MediaTypeImageIndex, index)
}

// readReferrers reads a batch of referrers. If the result is stale and must not be, it reads them
// again, and insists on a quorum. That order costs nothing while the cluster has a quorum.
func (c *call) readReferrers(ctx context.Context, artifactType string, after digest.Digest, n int) (page []v1.Descriptor, more bool, err error) {
	page, more, err = c.h.store.Referrers(ctx, c.route.name, c.digest, artifactType, after, n)
	if kv.StaleReadsOf(ctx).Used() == nil || c.mayListStaleReferrers(ctx) {
		return page, more, err
	}
	return c.h.store.Referrers(kv.WithStaleReads(ctx, nil), c.route.name, c.digest, artifactType, after, n)
}

func (c *call) mayListStaleReferrers(ctx context.Context) bool {
	if c.h.opt.AllStaleReferrers {
		return true
	}
	subject, err := c.h.store.Manifest(ctx, c.route.name, c.digest)
	return err == nil && images.IsBuildKitAttestation(subject.Document())
}
