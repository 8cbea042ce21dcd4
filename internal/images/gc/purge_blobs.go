package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ErrPushInProgress means that a push may be about to refer to the target of a purge.
var ErrPushInProgress = errors.New("a push or undelete that needs a blob may be in progress")

// blobs removes the blobs of erased manifests. Its error lists the blobs that a push in progress
// may need.
func (p *purge) blobs(ctx context.Context, blobs []digest.Digest) error {
	var delayed []string
	for _, d := range blobs {
		keeper, err := p.blob(ctx, d)
		switch {
		case errors.Is(err, ErrPushInProgress):
			delayed = append(delayed, p.repository+"@"+string(d))
			// Its link may be gone, but its content is not.
			p.result.Blobs = slices.DeleteFunc(p.result.Blobs, func(removed digest.Digest) bool { return removed == d })
		case err != nil:
			return err
		case keeper != "":
			p.result.Shared = append(p.result.Shared, SharedBlob{Digest: d, User: keeper})
		}
	}
	if len(delayed) > 0 {
		return fmt.Errorf("%w; repeat the purge in %.0f minutes to remove %s", ErrPushInProgress, db.PendingUseTimeout.Minutes(), strings.Join(delayed, " "))
	}
	return nil
}

// blob is like unlink, but schedules the review itself.
func (p *purge) blob(ctx context.Context, d digest.Digest) (keeper string, err error) {
	link := db.Review{Kind: db.ReviewLink, Repository: p.repository, Digest: d}
	if err := p.reschedule(ctx, link); err != nil {
		return "", err
	}
	if p.mode == purgingImage { // An undelete also needs a link that is already a tombstone.
		u, err := p.findUses(ctx, objectOf(link))
		if err != nil {
			return "", err
		}
		if u.isKeeperDeleted {
			return u.keeper, nil
		}
	}
	keeper, err = p.unlink(ctx, link)
	if err != nil {
		return keeper, err
	}
	if keeper != "" || p.mode.evicts() {
		return keeper, nil
	}
	return "", p.markPurged(ctx, recordKey(link))
}

// unlink removes a link, and then its blob if no other repository has it. If the link stays, unlink
// returns the name of the user that keeps it. The link's review must be scheduled, so that garbage
// collection finishes an interrupted removal.
func (p *purge) unlink(ctx context.Context, link db.Review) (keeper string, err error) {
	keeper, err = p.eraseUnused(ctx, link)
	if err != nil {
		return keeper, err
	}
	if keeper != "" {
		return keeper, nil
	}
	p.result.Blobs = append(p.result.Blobs, link.Digest)
	rec, err := p.records.ReadEverywhere(ctx, recordKey(link))
	if err != nil {
		return "", err
	}
	if rec != nil && !db.Visible(rec) {
		item := db.QuotaItem{Kind: db.ItemBlob, Repository: link.Repository, Digest: link.Digest}
		if err := p.db.RemoveFromLedgers(ctx, item, rec.Timestamp); err != nil {
			return "", err
		}
	}
	return "", p.removeContent(ctx, link.Digest)
}

// removeContent removes a blob if no repository has it.
func (p *purge) removeContent(ctx context.Context, d digest.Digest) error {
	rec, err := p.records.ReadEverywhere(ctx, db.BlobKey(d))
	if err != nil {
		return err
	}
	if !rec.Exists() {
		return nil
	}
	keeper, err := p.eraseUnused(ctx, db.Review{Kind: db.ReviewBlob, Digest: d})
	if err != nil {
		return err
	}
	if keeper != "" {
		p.result.Shared = append(p.result.Shared, SharedBlob{Digest: d, User: keeper})
		return nil
	}
	p.result.Gone = append(p.result.Gone, d)
	p.result.Bytes += rec.Size()
	if rec.Evicted != nil {
		p.result.Evicted = append(p.result.Evicted, d)
	}
	return nil
}

// eraseUnused erases a link or blob, or returns the name of the user that keeps it.
func (p *purge) eraseUnused(ctx context.Context, target db.Review) (keeper string, err error) {
	key := recordKey(target)
	isUnused := func(*format.Record) (_ bool, err error) {
		keeper, err = p.findKeeper(ctx, target)
		return keeper == "", err
	}
	err = p.db.Retry(ctx, "purge "+key, func(format.Timestamp) error {
		rec, err := p.condemnUnused(ctx, key, isUnused)
		if err != nil {
			return err
		}
		if rec == nil {
			return nil
		}
		return p.erase(ctx, rec, db.Tombstone(rec, p.records.Now()))
	})
	return keeper, err
}

// findKeeper returns the name of a user that keeps a link or blob, or "". It fails with
// ErrPushInProgress if a push may be about to write such a user.
func (p *purge) findKeeper(ctx context.Context, target db.Review) (string, error) {
	if p.mode.evicts() && target.Kind == db.ReviewLink {
		waits, err := p.waitsForManifest(ctx, target.Digest)
		if err != nil {
			return p.repository, err
		}
		if waits {
			return p.repository, nil
		}
	}
	u, err := p.findUses(ctx, objectOf(target))
	if err == nil && u.keeper == "" && p.db.IsBeingPushed(ctx, u.pushed) {
		err = fmt.Errorf("%s: %w; try again later", recordKey(target), ErrPushInProgress)
	}
	return u.keeper, err
}

// markPurged marks a record that was already a tombstone before the purge. Otherwise, an undelete
// or an import could restore it from another repository or a backup.
func (p *purge) markPurged(ctx context.Context, key string) error {
	rec, err := p.records.ReadEverywhere(ctx, key)
	if err != nil {
		return err
	}
	if rec == nil || rec.Exists() {
		return nil
	}
	// Only an operator's mark stops an import, so it replaces any other mark.
	by, isMarked := rec.Attrs[db.AttrPurged]
	replacesMark := p.gate.Actor().Name == images.ByPurge && string(by) != images.ByPurge
	if isMarked && !replacesMark {
		return nil
	}
	marked := purgedBy(rec, p.gate.Actor().Name)
	marked.Timestamp = rec.Timestamp.Step(db.StepPurged)
	if err := p.images.ListPurge(ctx, marked); err != nil {
		return err
	}
	return p.records.Write(ctx, marked)
}
