// Package mirroradmin blocks, unblocks, and releases the images of a pull-through cache. The
// commands and the server's routes share it, so that a command does the same with a configuration
// file as with a URL.
package mirroradmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Operator acts on a cache on behalf of one user. It checks no permission.
type Operator struct {
	Store   *images.Store
	Cache   mirror.Cache // nil if the registry is not a mirror
	Delayed DelayedTags  // nil if no upstream has a delay
	// Await is passed on as mirror.BlockRequest.Await.
	Await func(context.Context) error
	// By names the user in the list of blocks.
	By string
	// Audit is called after each attempt to change something, with the image's full name. It is not
	// called if the image is not mirrored.
	Audit func(image images.ImageRef, err error)
}

// DelayedTags is the part of mirror.Registries that handles delayed tags.
type DelayedTags interface {
	Waiting(ctx context.Context, repository string) ([]delay.Image, error)
	Release(ctx context.Context, image images.ImageRef) (digest.Digest, error)
}

// InvalidError means that a request is malformed, or does not fit the registry's configuration.
type InvalidError struct{ Err error }

func (e InvalidError) Error() string { return e.Err.Error() }
func (e InvalidError) Unwrap() error { return e.Err }

// ConflictError means that the state of the cache, or of its upstream, prevents a valid request.
type ConflictError struct{ Err error }

func (e ConflictError) Error() string { return e.Err.Error() }
func (e ConflictError) Unwrap() error { return e.Err }

var (
	// ErrNoDelay is returned by Waiting and Release if Operator.Delayed is nil.
	ErrNoDelay error = InvalidError{errors.New("no tag is delayed; set delay in an entry of mirror.registries")}

	errNoMirror error = InvalidError{errors.New("this registry is not a mirror; if it follows another registry, use the URL of that source")}
)

// resolve returns an image under the name that it has in the storage.
func (o Operator) resolve(image images.ImageRef) (images.ImageRef, error) {
	if o.Cache == nil {
		return image, errNoMirror
	}
	name, err := o.Cache.Mirrored(image.Repository)
	if err != nil {
		return image, InvalidError{err}
	}
	image.Repository = name
	return image, nil
}

// BlockOptions holds the details of a new block.
type BlockOptions struct {
	Reason string // may be ""
	Yes    bool   // block the image even if that ends a delay
	DryRun bool   // only find the notices and the environments
}

// Block blocks an image and removes it from the cache, as mirror.BlockImage describes. If only the
// removal fails, Block returns both the result and the error.
func (o Operator) Block(ctx context.Context, image images.ImageRef, opt BlockOptions) (*BlockResult, error) {
	image, err := o.resolve(image)
	if err != nil {
		return nil, err
	}
	result := new(BlockResult)
	// Look first, because a removed tag can no longer be resolved.
	if result.Running, err = running.WhereRuns(ctx, o.Store, image); err != nil {
		result.Notices = []string{fmt.Sprintf("cannot check whether %s runs: %v", image, err)}
	}
	concerns := o.delayConcerns(ctx, image)
	result.Notices = append(result.Notices, concerns...)
	switch {
	case opt.DryRun:
		result.Image = image.String()
		return result, nil
	case len(concerns) > 0 && !opt.Yes:
		return nil, InvalidError{fmt.Errorf("nothing was blocked, because the block needs consent (--yes): %s", strings.Join(concerns, "; "))}
	}
	blocked, err := mirror.BlockImage(ctx, o.Store, mirror.BlockRequest{Image: image, Reason: opt.Reason, By: o.By, Await: o.Await})
	o.Audit(image, err)
	switch {
	case errors.Is(err, images.ErrReasonInvalid):
		err = InvalidError{err}
	case errors.Is(err, images.ErrTooManyBlocks), errors.Is(err, images.ErrDenied), errors.Is(err, images.ErrPrecondition):
		err = ConflictError{err}
	}
	if blocked.Block.Image == "" {
		return nil, err
	}
	result.BlockEntry = entryOf(blocked.Block)
	result.Removed = blocked.Removed
	result.NeededBy = blocked.NeededBy
	isRepository := image.Tag == "" && image.Digest == ""
	if isRepository && !blocked.Removed && err == nil {
		result.Notices = append(result.Notices, "nothing was cached under the name "+image.Repository+", and a block covers only that repository, not those below it")
	}
	if blocked.Block.Tag() != "" && blocked.Block.Digest == "" {
		result.Notices = append(result.Notices, "nothing was cached under the name "+result.Image+", so the block covers only that tag, and no image")
	}
	return result, err
}

// Unblock lifts a block, and restores what the block has removed. Only the fields Image, Restored,
// and NotRestored of the result are set.
func (o Operator) Unblock(ctx context.Context, image images.ImageRef) (*BlockEntry, error) {
	// Ignore the error, so that a repository that is no longer mirrored can still be unblocked.
	image, _ = o.resolve(image)
	if image.Digest != "" {
		image.Tag = "" // Block ignores the tag too.
	}
	blocks, err := o.Store.Blocks(store.IgnoreGaps(ctx)) // Damage must not prevent the change.
	if err != nil {
		return nil, err
	}
	err = o.Store.Unblock(ctx, image.String())
	o.Audit(image, err)
	switch {
	case errors.Is(err, images.ErrNotBlocked):
		return nil, ConflictError{err}
	case err != nil:
		return nil, err
	}
	done := &BlockEntry{Image: image.String()}
	if i := slices.IndexFunc(blocks, func(b denylist.Entry) bool { return b.Image == done.Image }); i >= 0 {
		restored, err := o.Store.RestoreUnblocked(ctx, blocks[i])
		if err != nil {
			return nil, ConflictError{fmt.Errorf(`%s is unblocked, but its cached copy cannot be restored; run "undelete" if upstream no longer has it: %w`, done.Image, err)}
		}
		done.Restored = restored.IsRestored
		done.NotRestored = restored.Left
	}
	return done, nil
}

// Blocked lists the blocks of the cache.
func (o Operator) Blocked(ctx context.Context) (*BlockList, error) {
	all, err := o.Store.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(b denylist.Entry) bool { return b.IsRegistryWide() })
	list := &BlockList{Blocked: make([]BlockEntry, len(all))}
	for i, b := range all {
		list.Blocked[i] = entryOf(b)
	}
	return list, nil
}

// Waiting lists all waiting images.
func (o Operator) Waiting(ctx context.Context) (*WaitingList, error) {
	if o.Delayed == nil {
		return nil, ErrNoDelay
	}
	list, err := o.Delayed.Waiting(ctx, "")
	if err != nil {
		return nil, err
	}
	notices, err := o.Undelayed(ctx, list)
	return &WaitingList{Images: list, Notices: notices}, err
}

// Release lets a delayed tag serve its waiting image at once, as mirror.Registries.Release
// describes. It waits for the image's download until the deadline of ctx.
func (o Operator) Release(ctx context.Context, image images.ImageRef) (*ReleasedImage, error) {
	if image.Tag == "" {
		return nil, InvalidError{fmt.Errorf("%s: name the tag, as in %s:latest", image, image.Repository)}
	}
	if o.Delayed == nil {
		return nil, ErrNoDelay
	}
	image, err := o.resolve(image)
	if err != nil {
		return nil, err
	}
	d, err := o.Delayed.Release(ctx, image)
	if d == "" {
		o.Audit(image, err)
		return nil, ConflictError{fmt.Errorf("cannot release %s: %w", image, err)}
	}
	image.Digest = d
	o.Audit(image, nil)
	released := &ReleasedImage{Image: image.Repository + ":" + image.Tag, Digest: d}
	switch {
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		released.Downloading = true // The cache continues the download in the background.
	case err != nil:
		return nil, ConflictError{fmt.Errorf("%s is released, but cannot be fetched; the next pull tries again: %w", d, err)}
	}
	return released, nil
}
