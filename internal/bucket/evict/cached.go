package evict

import "github.com/opencontainers/go-digest"

// IsCached implements images.Bucket.
func (o *Objects) IsCached(d digest.Digest) bool { return o.cache.Has(d) }
