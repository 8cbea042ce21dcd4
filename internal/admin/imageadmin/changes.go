package imageadmin

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
)

// RemoveImage removes a tag with its image, or a manifest with its tags. A digest must be complete.
func (o Operator) RemoveImage(ctx context.Context, request images.RemoveImage) (report ImageRemoval, err error) {
	done, err := o.gate().RemoveImage(ctx, request)
	image := images.ImageRef{Repository: request.Repository, Tag: request.Tag, Digest: request.Digest}
	o.auditRemoval(image, done, err)
	report = ImageRemoval{Reference: image.String(), Digest: done.Digest, NeededBy: done.User, Tags: append([]string{}, done.Tags...)}
	if err != nil {
		return report, err
	}
	report.Complete = true
	report.Removed = !request.KeepImage && done.User == ""
	report.Until = deadline(done.Until)
	report.RunningErr = o.findEnvironments(ctx, image.Repository, &report)
	return report, nil
}

// CheckConsent fails with images.ErrRunning if the removals need o.Consents. It changes nothing.
func (o Operator) CheckConsent(ctx context.Context, removals []images.RemoveImage) error {
	return o.gate().CheckConsent(ctx, removals)
}

// auditRemoval records what was removed, or the request if it has failed.
func (o Operator) auditRemoval(image images.ImageRef, done images.RemovedImage, err error) {
	if err != nil {
		o.audit(ActionDelete, image, err)
		return
	}
	for _, tag := range done.Tags {
		o.audit(ActionDelete, images.ImageRef{Repository: image.Repository, Tag: tag, Digest: done.Digest}, nil)
	}
	if len(done.Tags) == 0 {
		o.audit(ActionDelete, images.ImageRef{Repository: image.Repository, Digest: done.Digest}, nil)
	}
}

// Restore restores a tag, an image, or a repository, or moves a tag back. It sets the actor.
func (o Operator) Restore(ctx context.Context, request images.Undelete) (images.Undeleted, error) {
	request.By = o.By
	request.IsAdmin = o.IsAdmin
	image := images.ImageRef{Repository: request.Repository, Tag: request.Tag, Digest: request.Digest}
	done, err := o.Store.Undelete(ctx, request)
	skipped := request.IfDeleted && errors.Is(err, images.ErrNotDeleted)
	isUnchanged := err == nil && len(done.Manifests)+len(done.Tags) == 0
	if !skipped && !isUnchanged {
		o.audit(ActionUndelete, image, err)
	}
	return done, err
}

// CleanUp deletes untagged images. It sets request.By.
func (o Operator) CleanUp(ctx context.Context, request untagged.Request) (untagged.Result, error) {
	request.By = o.By
	result, err := untagged.Delete(ctx, o.Store, request)
	o.auditEach(ActionDelete, request.Repository, result.Digests, err)
	return result, err
}

// UndoCleanup restores the images of a cleanup. It sets request.By.
func (o Operator) UndoCleanup(ctx context.Context, request untagged.Request) (untagged.Result, error) {
	request.By = o.By
	result, err := untagged.Restore(ctx, o.Store, request)
	o.auditEach(ActionUndelete, request.Repository, result.Digests, err)
	return result, err
}

func (o Operator) auditEach(action, repository string, changed []digest.Digest, err error) {
	for _, d := range changed {
		o.audit(action, images.ImageRef{Repository: repository, Digest: d}, nil)
	}
	if err != nil {
		o.audit(action, images.ImageRef{Repository: repository}, err)
	}
}

// FreeQuotas makes all deletions in the repositories permanent, so that they no longer count.
// Unless before is zero, it spares the deletions after that time.
func (o Operator) FreeQuotas(ctx context.Context, before time.Time, repositories ...string) (gc.Result, error) {
	if o.Freeing != nil {
		if err := o.Freeing.LockContext(ctx); err != nil {
			return gc.Result{}, err
		}
		defer o.Freeing.Unlock()
	}
	if o.Collector == nil {
		o.Collector = gc.New(o.Store, gc.Options{})
	}
	done, err := o.Collector.FreeQuota(ctx, repositories, before)
	if err == nil && done.Erased+done.Links+done.Blobs == 0 {
		return done, nil
	}
	for _, repository := range repositories {
		o.audit(ActionPurge, images.ImageRef{Repository: repository}, err)
	}
	return done, err
}
