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
	By     string // the user; "" if unknown
	DryRun bool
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
// refers to the manifest or if an unfinished push keeps the image, and with *PolicyError if a tag
// is immutable.
func (s *Store) RemoveImage(ctx context.Context, request RemoveImage) (done RemovedImage, err error) {
	if request.DryRun {
		request.DryRun = false
		err = s.WithScratch(func(scratch *Store) error {
			done, err = scratch.RemoveImage(ctx, request)
			return err
		})
		return done, err
	}
	if err := CheckRepository(request.Repository); err != nil {
		return done, err
	}
	if err := s.CheckWriter(ctx, request.Repository, request.By); err != nil {
		return done, err
	}
	done.Digest = request.Digest
	if request.Tag != "" {
		t, err := s.Tag(ctx, request.Repository, request.Tag)
		if errors.Is(err, ErrTagUnknown) {
			// An interrupted deletion may have left the missing tag in the tag list. Delete the tag
			// again to remove that entry, but only if the tag is still missing, so that a
			// concurrent push of the tag survives.
			if failed := s.DeleteUnchangedTag(ctx, request.Repository, &db.Tag{Name: request.Tag}, request.By); !errors.Is(failed, ErrPrecondition) {
				err = failed
			}
		}
		if err != nil {
			return done, err
		}
		if done.Digest != "" && t.Digest != done.Digest {
			return done, fmt.Errorf("%s:%s: %w: the tag points to %s", request.Repository, request.Tag, ErrPrecondition, t.Digest)
		}
		done.Digest = t.Digest
	}
	if err := s.planRemoval(ctx, &request, &done); err != nil {
		return done, err
	}
	done.Until = s.opt.Now().Add(s.opt.Grace)
	if request.Tag == "" {
		return done, s.DeleteManifest(ctx, request.Repository, done.Digest, request.By)
	}
	if done.User == "" {
		withDigestTag := false
		err = s.deleteManifestWith(ctx, request.Repository, done.Digest, request.By, usePins, func(tag string) error {
			if tag != request.Tag && !s.GoesWithImage(request.Repository, tag, done.Digest) {
				return &InUseError{Digest: done.Digest, User: tag}
			}
			withDigestTag = withDigestTag || tag != request.Tag
			return s.db.CheckDeletable(request.Repository, tag)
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
	return done, s.DeleteTag(ctx, request.Repository, request.Tag, request.By, done.Digest)
}

// planRemoval works out the effect of a request without changing anything. It stores the tags to
// remove in done.Tags. If another tag or an index keeps the image, it stores that name in
// done.User.
func (s *Store) planRemoval(ctx context.Context, request *RemoveImage, done *RemovedImage) (err error) {
	tags := []string{request.Tag}
	if request.Tag != "" {
		done.User, err = s.keepingTag(ctx, request.Repository, done.Digest, request.Tag)
	} else if _, err = s.Manifest(ctx, request.Repository, done.Digest); err == nil {
		tags, err = s.db.CurrentTags(ctx, request.Repository, done.Digest)
	}
	if err != nil {
		return err
	}
	for _, tag := range tags {
		if err := s.db.CheckDeletable(request.Repository, tag); err != nil {
			return err
		}
		done.Tags = append(done.Tags, tag)
	}
	u, err := s.db.ManifestUses(ctx, request.Repository, done.Digest)
	switch {
	case err != nil:
		return err
	case u.Current != "" && request.Tag == "":
		return &InUseError{Digest: done.Digest, User: u.Current}
	case u.Current != "":
		done.User = u.Current
	}
	return nil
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
