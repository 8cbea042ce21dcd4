package search

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These constants limit the work for one image. Container runtimes support far fewer layers.
const (
	maxLayers = 1000
	maxSteps  = 1000
)

// digestKey holds the first 16 digits of a digest, which suffice to tell stored content apart.
type digestKey uint64

func keyOf(d digest.Digest) digestKey {
	_, digits, _ := strings.Cut(string(d), ":")
	key, _ := strconv.ParseUint(fmt.Sprintf("%.16s", digits+"0000000000000000"), 16, 64)
	return digestKey(key)
}

// minLayerDigits is the shortest prefix of a digest that also finds layers. A shorter one would
// match unrelated images.
const minLayerDigits = 12

// layerPrefix matches the digests of layers that begin with certain digits.
type layerPrefix struct {
	key     digestKey
	ignored int // the number of bits at the end of the key that are not given
}

func layerPrefixOf(digits string) layerPrefix {
	return layerPrefix{keyOf(digest.Digest(":" + digits)), 4 * max(16-len(digits), 0)}
}

func (p layerPrefix) matches(layer digestKey) bool { return (layer^p.key)>>p.ignored == 0 }

func (q *Query) layerPrefixes() (prefixes []layerPrefix) {
	for _, digits := range q.digests {
		if len(digits) >= minLayerDigits {
			prefixes = append(prefixes, layerPrefixOf(digits))
		}
	}
	return prefixes
}

func (c *content) hasLayer(prefixes []layerPrefix) bool {
	return slices.ContainsFunc(prefixes, func(p layerPrefix) bool {
		return slices.ContainsFunc(c.layers, p.matches)
	})
}

func layerKeys(doc *db.Document) []digestKey {
	keys := make([]digestKey, min(len(doc.Layers), maxLayers))
	for i := range keys {
		keys[i] = keyOf(doc.Layers[i].Digest)
	}
	return keys
}

// readLayers indexes the layers of a container image.
func (u *update) readLayers(ctx context.Context, repository string, doc *db.Document, c *content) (err error) {
	c.layers = layerKeys(doc)
	blob, err := u.images.Blob(ctx, repository, doc.Config.Digest)
	if err == nil {
		c.lineage, err = readLineage(ctx, blob)
	}
	if isMissing(err) || errors.Is(err, images.ErrBucketUnavailable) {
		c.retry = true
		return nil
	}
	return err
}
