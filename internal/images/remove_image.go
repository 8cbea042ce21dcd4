package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// RemoveImage is a request to remove a tag with its image, or a manifest with all of its tags.
type RemoveImage struct {
	Repository string
	// Tag names the tag to remove. The tag's image is removed too, unless another tag or an index
	// refers to the image. If Digest is also set, the tag must point to that digest.
	Tag    string
	Digest digest.Digest
	// KeepImage removes only the tag.
	KeepImage bool
	DryRun    bool
}

// RemovedImage describes the image and tags that RemoveImage has removed. After a dry run, it
// describes those that a real run would remove.
type RemovedImage struct {
	Digest digest.Digest // the digest of the image
	Tags   []string
	// User names a tag or an index that still refers to the image, and has therefore kept the image
	// from being removed. It is "" if the image was removed.
	User string
	// Until is the time until which an undelete is guaranteed to be able to restore the image.
	Until time.Time
}

// RemoveImage removes a tag with its image, or a manifest with its tags. It can fail with
// ErrTagUnknown, ErrManifestUnknown, or ErrPrecondition. It fails with *InUseError if an index
// refers to the manifest or if an unfinished push keeps the image, and with *PolicyError or
// ErrRunning if a rule refuses.
func (g *Gate) RemoveImage(ctx context.Context, request RemoveImage) (done RemovedImage, err error) {
	s := g.store
	if request.DryRun {
		request.DryRun = false
		err = s.WithScratch(func(scratch *Store) error {
			done, err = scratch.Gate(g.actor).RemoveImage(ctx, request)
			return err
		})
		return done, err
	}
	if done, err = g.planRemoval(ctx, request); err != nil {
		return done, err
	}
	tag := &TagPermit{g, request.Repository, request.Tag}
	image := &ManifestPermit{g, db.Object{Repository: request.Repository, Digest: done.Digest}}
	if request.KeepImage {
		_, err = tag.Delete(ctx, done.Digest)
		return done, err
	}
	done.Until = s.opt.Now().Add(s.opt.Grace)
	if request.Tag == "" {
		return done, image.Delete(ctx)
	}
	if done.User == "" {
		withDigestTag := false
		err = image.deleteCurrent(ctx, usePins, func(name string) error {
			if name != request.Tag && !s.GoesWithImage(request.Repository, name, done.Digest) {
				return &InUseError{Digest: done.Digest, User: name}
			}
			withDigestTag = withDigestTag || name != request.Tag
			return nil
		})
		if err == nil && withDigestTag {
			done.Tags = append(done.Tags, DigestTag(done.Digest))
		}
		used, isUsed := errors.AsType[*InUseError](err)
		if !isUsed && !errors.Is(err, ErrManifestUnknown) {
			return done, err
		}
		if isUsed && used.Pending { // Without the tag, the request could not be repeated.
			return done, err
		}
		if isUsed { // the image was tagged concurrently
			done.User = used.User
		}
	}
	_, err = tag.Delete(ctx, done.Digest)
	return done, err
}

// CheckConsent fails with ErrRunning if one of several removals would, so that a caller can refuse
// them all before the first. It leaves other refusals to RemoveImage.
func (g *Gate) CheckConsent(ctx context.Context, requests []RemoveImage) error {
	mayRun := func(r RemoveImage) bool { return g.checkRunning(ctx, ImageRef{Repository: r.Repository}) != nil }
	if !slices.ContainsFunc(requests, mayRun) {
		return nil
	}
	// Only the removal of an image's last tag takes the image, so rehearse them in order.
	return g.store.WithScratch(func(scratch *Store) error {
		for _, request := range requests {
			_, err := scratch.Gate(g.actor).RemoveImage(ctx, request)
			if errors.Is(err, ErrRunning) || IsUnavailable(err) {
				return err
			}
		}
		return nil
	})
}

// planRemoval works out the effect of a request, and applies the rules to it.
func (g *Gate) planRemoval(ctx context.Context, request RemoveImage) (plan RemovedImage, err error) {
	repository := request.Repository
	if err := CheckRepository(repository); err != nil {
		return plan, err
	}
	if err := g.CheckWritable(ctx, repository); err != nil {
		return plan, err
	}
	if err := g.checkSignatureRemoval(ctx, ImageRef{Repository: repository, Tag: request.Tag, Digest: request.Digest}); err != nil {
		return plan, err
	}
	if plan.Digest, err = g.resolveRemoved(ctx, request); err != nil {
		return plan, err
	}
	tags := []string{request.Tag}
	if request.Tag == "" {
		if tags, err = g.store.db.CurrentTags(ctx, repository, plan.Digest); err != nil {
			return plan, err
		}
	}
	for _, tag := range tags {
		if err := g.checkDeletable(ctx, repository, tag, plan.Digest); err != nil {
			return plan, err
		}
	}
	plan.Tags = tags
	if !request.KeepImage {
		if plan.User, err = g.store.keeperOf(ctx, repository, plan.Digest, request.Tag); err != nil {
			return plan, err
		}
	}
	if request.KeepImage || plan.User != "" {
		return plan, g.checkRunning(ctx, ImageRef{Repository: repository, Tag: request.Tag})
	}
	return plan, g.checkRunning(ctx, ImageRef{Repository: repository, Tag: request.Tag, Digest: plan.Digest})
}

// resolveRemoved returns the manifest that a request names.
func (g *Gate) resolveRemoved(ctx context.Context, request RemoveImage) (digest.Digest, error) {
	if request.Tag == "" {
		_, err := g.store.Manifest(ctx, request.Repository, request.Digest)
		return request.Digest, err
	}
	t, err := g.store.Tag(ctx, request.Repository, request.Tag)
	if errors.Is(err, ErrTagUnknown) {
		// An interrupted deletion may have left the missing tag in the tag list. Delete the tag
		// again to remove that entry, but only if the tag is still missing, so that a concurrent
		// push of the tag survives.
		missing := &TagPermit{g, request.Repository, request.Tag}
		if failed := missing.DeleteUnchanged(ctx, &db.Tag{Name: request.Tag}); !errors.Is(failed, ErrPrecondition) {
			err = failed
		}
	}
	if err == nil && request.Digest != "" && t.Digest != request.Digest {
		err = fmt.Errorf("%s:%s: %w: the tag points to %s", request.Repository, request.Tag, ErrPrecondition, t.Digest)
	}
	if err != nil {
		return request.Digest, err
	}
	return t.Digest, nil
}

// keeperOf returns an index or a tag that keeps the image d after the removal of a tag, or "". If
// removed is "", the image itself is to be removed, so an index is an error.
func (s *Store) keeperOf(ctx context.Context, repository string, d digest.Digest, removed string) (string, error) {
	u, err := s.db.ManifestUses(ctx, repository, d)
	switch {
	case err != nil:
		return "", err
	case u.Current != "" && removed == "":
		return "", &InUseError{Digest: d, User: u.Current}
	case u.Current != "" || removed == "":
		return u.Current, nil
	}
	return s.keepingTag(ctx, repository, d, removed)
}

// keepingTag returns a tag that keeps the image d after the removal of the tag removed, or "". It
// reads only listed tags, and stops at the first match, so that removing all tags of an image takes
// a linear number of reads. If it overlooks a tag, the deletion of the image is refused.
func (s *Store) keepingTag(ctx context.Context, repository string, d digest.Digest, removed string) (string, error) {
	names, err := s.db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return "", err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == removed || s.GoesWithImage(repository, name, d) })
	if len(names) == 0 {
		return "", nil
	}
	listed, err := s.records.SalvageList(ctx, db.TagsList(repository))
	if err != nil {
		return "", err
	}
	slices.Sort(names)
	for _, name := range slices.Backward(names) {
		if !listed.Has(name) && !listed.Damaged() {
			continue
		}
		t, err := s.db.ReadTag(ctx, repository, name)
		if err != nil {
			return "", err
		}
		if t.Digest == d {
			return name, nil
		}
	}
	return "", nil
}
