package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// HasExpired reports whether a retention rule, in any process, has deleted a tag or a digest. For a
// digest, it is false once the manifest can no longer be restored.
func (c *Collector) HasExpired(ctx context.Context, repository, reference string) (bool, error) {
	if d := digest.Digest(reference); d.Validate() == nil {
		rec, err := c.records.Read(ctx, db.ManifestKey(repository, d))
		return db.Expired(rec), err
	}
	t, err := c.db.ReadTag(ctx, repository, reference)
	if err != nil {
		return false, err
	}
	return t.Digest == "" && db.IsRuleActor(t.By), nil
}
