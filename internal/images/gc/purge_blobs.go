package gc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// blobs removes the blobs of an erased manifest. It skips the blobs that a push in progress may
// need, and returns an error that lists their digests. The operator needs these digests to purge
// the blobs later, because the manifest that listed them is gone.
func (p *purge) blobs(ctx context.Context, references []db.Reference) error {
	var delayed []string
	for _, r := range references {
		if r.Child {
			p.result.Children = append(p.result.Children, r.Digest)
			continue
		}
		switch user, err := p.blob(ctx, r.Digest); {
		case errors.Is(err, ErrPushInProgress):
			delayed = append(delayed, p.request.Repository+"@"+string(r.Digest))
		case err != nil:
			return err
		case user != "":
			p.result.Shared = append(p.result.Shared, SharedBlob{r.Digest, user})
		}
	}
	if len(delayed) > 0 {
		return fmt.Errorf("%w; in %.0f minutes, purge each remaining blob: %s", ErrPushInProgress, db.PendingUseTimeout.Minutes(), strings.Join(delayed, " "))
	}
	return nil
}

// blob removes a blob from the repository. It also removes the blob's content if no other
// repository has the blob. If a manifest still needs the blob, the blob stays, and that manifest's
// digest is returned as user.
func (p *purge) blob(ctx context.Context, d digest.Digest) (user string, err error) {
	repository := p.request.Repository
	// Schedule a review of the blob in this repository, so that garbage collection completes the
	// purge if it is interrupted.
	if err := p.db.ScheduleReviews(ctx, p.records.Now(), db.Review{Kind: db.ReviewLink, Repository: repository, Digest: d}); err != nil {
		return "", err
	}
	user, err = p.removeBlob(ctx, d)
	if err == nil && user == "" && !p.evicts {
		err = p.markPurged(ctx, db.LinkKey(repository, d))
	}
	return user, err
}

// removeBlob removes a blob from the repository, and removes the blob's content if no other
// repository has it. If the blob is still needed, it stays, and the result user names what needs
// it. The caller must ensure that a review of the blob is scheduled, so that garbage collection
// finishes the removal if it is interrupted.
func (p *purge) removeBlob(ctx context.Context, d digest.Digest) (user string, err error) {
	repository := p.request.Repository
	user, err = p.condemnAndErase(ctx, db.LinkKey(repository, d), func() (db.Uses, error) {
		if waits, err := p.waitsForManifest(ctx, d); err != nil || waits {
			return db.Uses{Current: repository}, err
		}
		return p.currentUses(ctx, db.BackrefList(repository, d), func(name string) (*format.Record, bool, error) {
			user, tag, err := db.ParseBackref(name)
			if err != nil || tag != "" {
				return nil, err != nil, nil //nolint:nilerr // a back-reference that a newer release wrote may still need the blob
			}
			rec, err := p.records.ReadEverywhere(ctx, db.ManifestKey(repository, user))
			if err != nil {
				return nil, false, err
			}
			spared, err := p.spared(ctx, repository, user, rec)
			return rec, db.Visible(rec) || db.Revivable(rec) || spared || p.evicts && db.Restorable(rec) && !db.WasMirrored(rec), err
		})
	})
	if err != nil || user != "" {
		return userName(user), err
	}
	p.result.Blobs = append(p.result.Blobs, d)
	rec, err := p.records.ReadEverywhere(ctx, db.LinkKey(repository, d))
	if err == nil && rec != nil && !db.Visible(rec) {
		err = p.db.RemoveFromLedgers(ctx, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d}, rec.Timestamp)
	}
	if err != nil {
		return "", err
	}
	return "", p.removeContent(ctx, d)
}

// removeContent removes the content of a blob if no repository has it.
func (p *purge) removeContent(ctx context.Context, d digest.Digest) error {
	rec, err := p.records.ReadEverywhere(ctx, db.BlobKey(d))
	if err != nil || rec == nil || rec.State == format.StateTombstone {
		return err
	}
	other, err := p.condemnAndErase(ctx, db.BlobKey(d), func() (db.Uses, error) {
		return p.currentUses(ctx, db.BlobBackrefList(d), func(name string) (*format.Record, bool, error) {
			rec, err := p.records.ReadEverywhere(ctx, db.LinkKey(name, d))
			return rec, rec != nil && (rec.State != format.StateTombstone || p.mayReturn(rec)), err
		})
	})
	switch {
	case err != nil:
		return err
	case other != "":
		p.result.Shared = append(p.result.Shared, SharedBlob{d, other})
		return nil
	}
	p.result.Gone = append(p.result.Gone, d)
	p.result.Bytes += rec.Size()
	if rec.Evicted != nil {
		p.result.Evicted = append(p.result.Evicted, d)
	}
	return nil
}

// markPurged marks the record with the given key as purged, if that record is already a tombstone.
// This matters for a blob that was deleted from the repository before the purge. Its content may
// still exist in another repository, so without the mark, an undelete could add the blob to this
// repository again.
func (p *purge) markPurged(ctx context.Context, key string) error {
	rec, err := p.records.ReadEverywhere(ctx, key)
	if err != nil || rec == nil || rec.State != format.StateTombstone {
		return err
	}
	if by, purged := rec.Attrs[db.AttrPurged]; purged && (string(by) == images.ByPurge || p.request.By != images.ByPurge) {
		return nil
	}
	attrs := make(map[string][]byte)
	maps.Copy(attrs, rec.Attrs)
	attrs[db.AttrPurged] = []byte(p.request.By)
	marked := &format.Record{State: format.StateTombstone, Timestamp: rec.Timestamp.Step(db.StepPurged), Mtime: rec.Mtime, Name: rec.Name, Attrs: attrs}
	if err := p.images.ListPurge(ctx, marked); err != nil {
		return err
	}
	return p.records.Write(ctx, marked)
}
