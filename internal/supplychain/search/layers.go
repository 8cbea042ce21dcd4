package search

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These constants limit the work for one image. Container runtimes support far fewer layers.
const (
	maxLayers        = 1000
	maxConfigBytes   = 4 << 20
	maxConfigEntries = 20_000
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

func (q *Query) layerPrefixes() (prefixes []layerPrefix) {
	for _, digits := range q.digests {
		if len(digits) >= minLayerDigits {
			prefixes = append(prefixes, layerPrefix{keyOf(digest.Digest(":" + digits)), 4 * max(16-len(digits), 0)})
		}
	}
	return prefixes
}

func (c *content) hasLayer(prefixes []layerPrefix) bool {
	return slices.ContainsFunc(prefixes, func(p layerPrefix) bool {
		return slices.ContainsFunc(c.layers, func(layer digestKey) bool { return (layer^p.key)>>p.ignored == 0 })
	})
}

// chain holds a hash of each prefix of an image's diff_ids, which are the digests of its unpacked
// layers. Unlike the layers' own digests, they survive recompression.
type chain []uint64

var chainSeed = maphash.MakeSeed()

// chainOf returns nil for an image with too many layers.
func chainOf(diffIDs []digest.Digest) chain {
	if len(diffIDs) > maxLayers {
		return nil
	}
	type link struct {
		previous uint64
		diffID   digest.Digest
	}
	c := make(chain, len(diffIDs))
	var hash uint64
	for i, id := range diffIDs {
		hash = maphash.Comparable(chainSeed, link{hash, id})
		c[i] = hash
	}
	return c
}

// extends reports whether base is a proper prefix of c, and is not empty.
func (c chain) extends(base chain) bool {
	last := len(base) - 1
	return last >= 0 && len(c) > len(base) && c[last] == base[last]
}

// readLayers indexes the layers of a container image. An image whose configuration is invalid has
// no chain.
func (u *update) readLayers(ctx context.Context, repository string, doc *db.Document, c *content) error {
	c.layers = make([]digestKey, min(len(doc.Layers), maxLayers))
	for i := range c.layers {
		c.layers[i] = keyOf(doc.Layers[i].Digest)
	}
	text, err := u.readConfig(ctx, repository, doc.Config.Digest)
	if isMissing(err) || errors.Is(err, images.ErrBucketUnavailable) {
		c.retry = true
		return nil
	}
	if err != nil {
		return err
	}
	var config struct {
		RootFS  v1.RootFS  `json:"rootfs"`
		History []struct{} `json:"history"`
	}
	if jsonlimit.Unmarshal(text, &config, maxConfigEntries) == nil {
		c.chain = chainOf(config.RootFS.DiffIDs)
		c.steps = int32(len(config.History))
	}
	return nil
}

// readConfig returns nothing for a configuration that is too large.
func (u *update) readConfig(ctx context.Context, repository string, d digest.Digest) ([]byte, error) {
	blob, err := u.images.Blob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	if blob.Size > maxConfigBytes {
		return nil, nil
	}
	r := blob.Reader(ctx, 0, -1)
	text, err := io.ReadAll(r)
	return text, errors.Join(err, r.Close())
}
