package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Deleter says who has deleted a tag or a manifest.
type Deleter int

// These are the deleters.
const (
	Nobody Deleter = iota // it exists, or the store has no record of it
	Rule                  // a retention rule, in any process
	Client
)

// DeleterOf returns who has deleted a tag or a digest. For a digest, it returns Rule only while the
// manifest can be restored, and Client afterwards.
func (c *Collector) DeleterOf(ctx context.Context, repository, reference string) (Deleter, error) {
	if d := digest.Digest(reference); d.Validate() == nil {
		rec, err := c.records.Read(ctx, db.ManifestKey(repository, d))
		switch {
		case err != nil:
			return Nobody, err
		case rec == nil:
			return Nobody, nil
		case db.Expired(rec):
			return Rule, nil
		case db.Restorable(rec) || rec.State == format.StateTombstone:
			return Client, nil
		}
		return Nobody, nil
	}
	t, err := c.db.ReadTag(ctx, repository, reference)
	switch {
	case err != nil:
		return Nobody, err
	case t.Record == nil || t.Digest != "":
		return Nobody, nil
	case db.IsRuleActor(t.By):
		return Rule, nil
	}
	return Client, nil
}
