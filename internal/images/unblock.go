package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// ByBlock is the user name under which a block removes cached images.
	ByBlock   = "(mirror block)"
	byUnblock = "(mirror unblock)"
)

// Unblocked is the result of RestoreUnblocked.
type Unblocked struct {
	IsRestored bool     // some cached image is back
	Left       []string // says which images stay removed, and why
}

// RestoreUnblocked restores the cached images that a lifted block has kept away, because upstream
// may no longer have them. These are the images that it has removed, and those that it has kept
// from returning when an overlapping block was lifted.
func (s *Store) RestoreUnblocked(ctx context.Context, lifted denylist.Entry) (Unblocked, error) {
	r := &unblocking{Store: s, lifted: lifted}
	if err := r.restoreOwn(ctx); err != nil {
		return r.result, err
	}
	list, err := s.records.SalvageList(ctx, db.BlocksList)
	if err != nil {
		return r.result, err
	}
	for e := range list.WithTombstones() {
		earlier := denylist.Entry{Image: e.Name}
		isRecent := s.Now().Sub(e.Timestamp.Time()) < s.opt.Grace
		if !e.Dropped() || isPart(e.Name) || e.Name == lifted.Image || earlier.IsRegistryWide() || !isRecent {
			continue
		}
		if err := r.restoreOverlap(ctx, refOf(&earlier), e.Timestamp); err != nil {
			return r.result, err
		}
	}
	return r.result, nil
}

// unblocking is the state of a running RestoreUnblocked.
type unblocking struct {
	*Store
	lifted denylist.Entry
	result Unblocked
}

// restoreOwn restores what the lifted block has removed.
func (r *unblocking) restoreOwn(ctx context.Context) error {
	image := refOf(&r.lifted)
	d := cmp.Or(image.Digest, r.lifted.Digest)
	switch {
	case r.lifted.IsRegistryWide(): // It removes nothing.
		return nil
	case d != "":
		return r.restoreImage(ctx, image.Repository, d, func(deleted time.Time) bool { return !deleted.Before(r.lifted.Since) })
	case image.Tag != "": // The tag was not cached.
		return nil
	}
	removal, err := r.db.ReadRemoval(ctx, image.Repository)
	if err != nil {
		return err
	}
	if removal == nil || removal.By != ByBlock {
		return nil
	}
	return r.restore(ctx, Undelete{Repository: image.Repository})
}

// restoreOverlap restores what r.lifted may have kept away when an earlier block was lifted.
func (r *unblocking) restoreOverlap(ctx context.Context, earlier ImageRef, liftedAt format.Timestamp) error {
	if earlier.Tag != "" {
		t, err := r.db.ReadTag(ctx, earlier.Repository, earlier.Tag)
		if err != nil {
			return err
		}
		if t.Digest != "" || len(t.History) == 0 {
			return nil
		}
		earlier.Digest = t.History[0].Digest
	}
	repositories, digests := []string{earlier.Repository}, []digest.Digest{earlier.Digest}
	if own := refOf(&r.lifted); earlier.Digest == "" {
		digests = r.lifted.Digests()
	} else if own.Tag == "" && own.Digest == "" {
		repositories = append(repositories, own.Repository)
	}
	for _, repository := range repositories {
		for _, d := range digests {
			left := r.result.Left
			if err := r.restoreImage(ctx, repository, d, liftedAt.Time().After); err != nil {
				return err
			}
			if len(r.result.Left) > len(left) && !r.isAbout(ctx, ImageRef{Repository: repository, Tag: earlier.Tag, Digest: d}) {
				r.result.Left = left
			}
		}
	}
	return nil
}

// isAbout reports whether the lifted block has covered an image, other than as a part of the index
// that it names. The user expects nothing of the other images.
func (r *unblocking) isAbout(ctx context.Context, image ImageRef) bool {
	if r.lifted.IsOfCache() && slices.Contains(r.lifted.Parts, image.Digest) {
		return false
	}
	place := denylist.Place{Repository: image.Repository, Tag: image.Tag, IsCached: true}
	e, err := r.Judge(denylist.New(r.lifted)).OfDigest(ctx, place, image.Digest)
	return e != nil || err != nil
}

// restoreImage restores a manifest if a block has removed it. Only tags record who has deleted an
// image, so an untagged one is judged by the time of its deletion.
func (r *unblocking) restoreImage(ctx context.Context, repository string, d digest.Digest, wasBlockedAt func(time.Time) bool) error {
	rec, err := r.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return err
	}
	if rec == nil || db.Visible(rec) {
		return nil
	}
	actor, isKnown, err := r.DeletedBy(ctx, repository, d, rec)
	if err != nil {
		return err
	}
	isByBlock := actor == ByBlock || (!isKnown && wasBlockedAt(rec.Mtime.Time()))
	if !isByBlock {
		return nil
	}
	return r.restore(ctx, Undelete{Repository: repository, Digest: d})
}

func (r *unblocking) restore(ctx context.Context, request Undelete) error {
	request.By = byUnblock
	done, err := r.Undelete(ctx, request)
	r.result.IsRestored = r.result.IsRestored || len(done.Manifests) > 0
	for _, d := range done.Blocked {
		r.leave(Name(request.Repository, "", d) + ": another block covers it")
	}
	switch {
	case errors.Is(err, ErrBlocked) && len(done.Blocked) == 0:
		r.leave(request.String() + ": another block covers it")
	case errors.Is(err, ErrBlocked), errors.Is(err, ErrNotDeleted), errors.Is(err, ErrManifestUnknown):
	case errors.Is(err, ErrTooLate):
		r.leave(err.Error())
	case errors.Is(err, ErrDenied):
		r.leave(fmt.Sprintf("%s: %v", &request, err))
	default:
		return err
	}
	return nil
}

func (r *unblocking) leave(why string) {
	if !slices.Contains(r.result.Left, why) {
		r.result.Left = append(r.result.Left, why)
	}
}

func refOf(e *denylist.Entry) ImageRef {
	return ImageRef{Repository: e.Repository(), Tag: e.Tag(), Digest: e.Named()}
}
