package images

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// releaseClaims releases the quota that a request has reserved before it failed with err. Blobs,
// manifests, and tags that exist still count towards the quota. If it is unknown whether the
// request's writes took effect, for example after a timeout, the whole reservation is kept.
func (p *put) releaseClaims(ctx context.Context, err error) error {
	claim := p.quota.claim
	switch {
	case claim == nil:
		return nil
	case !p.written:
		return claim.Withdraw(ctx)
	case !errors.Is(err, db.ErrDenied) && !errors.Is(err, ErrPrecondition) && !errors.As(err, new(*MissingError)):
		return nil
	}
	existing := make(map[string]format.Timestamp, len(claim.Items))
	for i := range claim.Items {
		t := &claim.Items[i]
		ts, exists, err := p.store.db.ItemExists(ctx, t)
		if err != nil {
			return err
		}
		if exists {
			existing[t.Entry()] = ts
		}
	}
	return claim.Confirm(ctx, func(t *db.QuotaItem) format.Timestamp { return existing[t.Entry()] })
}

// discardUnused discards the chunks that the request has written for a large manifest, unless rec,
// the manifest's final record, refers to them. They are unused if another request has stored the
// same manifest first, or if this request was refused.
func (p *put) discardUnused(ctx context.Context, rec *format.Record) {
	if p.content.Empty() || rec != nil && rec.Content.Equal(&p.content) {
		return
	}
	if err := p.store.records.Discard(ctx, p.content, p.key); err != nil {
		p.store.opt.Logger.Debug("cannot discard the content of a refused manifest", "manifest", p.key, "error", err)
	}
}
