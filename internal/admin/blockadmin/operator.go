package blockadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// These are the actions in the audit log.
const (
	ActionAdd           = "block add"
	ActionAddBuiltOn    = "block add --built-on"
	ActionRemove        = "block rm"
	ActionRemoveBuiltOn = "block rm --built-on"
)

// Operator changes blocks on behalf of an administrator. It checks no permission, and fails with
// the errors of package imageadmin.
type Operator struct {
	// Images has the storage, the user with the repositories that the user may pull, and the audit
	// log.
	Images imageadmin.Operator
	Mirror mirroradmin.Operator
	Search *search.Index // needed only to add a block
}

// Entry describes a registry-wide block.
type Entry struct {
	Digest digest.Digest `json:"digest"`
	// The entry covers the images that are built on the digest, instead of that image and its
	// copies.
	BuiltOn bool      `json:"built_on,omitempty"`
	Reason  string    `json:"reason"`
	By      string    `json:"by,omitempty"`
	Since   time.Time `json:"since"`
	// For a block of layers, their number. The digest is then that of the first layer.
	Layers int `json:"layers,omitempty"`
	// The command that added the block could not cover everything. A preview of the block says why.
	Incomplete bool `json:"incomplete,omitempty"`
}

// EntryOf describes a registry-wide block.
func EntryOf(b *denylist.Entry) Entry {
	return Entry{Digest: b.Named(), BuiltOn: b.IsBuiltOn(), Reason: b.Reason, By: b.By, Since: b.Since.UTC().Truncate(time.Second), Incomplete: b.IsIncomplete(), Layers: len(b.Layers())}
}

func (e Entry) String() string {
	if e.BuiltOn {
		return "the images that are built on " + string(e.Digest)
	}
	return string(e.Digest)
}

// List lists the blocks of the cache, and the registry-wide ones.
type List struct {
	mirroradmin.BlockList
	Images []Entry `json:"images,omitempty"` // the registry-wide blocks, newest first; only for administrators
	// The blocks of the sources of followed repositories; only for administrators.
	Followed []FollowedEntry `json:"followed,omitempty"`
	// The user is no administrator, so the list has only the blocks of the cache.
	OnlyCache bool `json:"only_cache,omitempty"`
}

// List lists all blocks.
func (o Operator) List(ctx context.Context) (*List, error) {
	cached, err := o.Mirror.Blocked(ctx)
	if err != nil {
		return nil, err
	}
	blocks, err := o.Images.Store.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	list := &List{BlockList: *cached}
	for _, b := range blocks {
		if b.IsRegistryWide() {
			list.Images = append(list.Images, EntryOf(&b))
		}
	}
	followed, err := o.Images.Store.FollowedBlocks(ctx)
	if err != nil {
		return nil, err
	}
	for _, b := range followed {
		list.Followed = append(list.Followed, followedEntryOf(b))
	}
	slices.SortStableFunc(list.Images, func(a, b Entry) int { return b.Since.Compare(a.Since) })
	return list, nil
}

// Lifted describes the outcome of lifting a block.
type Lifted struct {
	Lifted []Entry `json:"lifted"`
	// The blocks of a former source that were lifted in promoted repositories.
	Followed []FollowedEntry `json:"followed,omitempty"`
	Notices  []string        `json:"notices,omitempty"` // says what stays blocked
}

// Remove lifts the block of an image and, if builtOn is set, that of its descendants.
func (o Operator) Remove(ctx context.Context, name string, builtOn bool) (*Lifted, error) {
	if builtOn {
		return o.remove(ctx, name, denylist.Copies, denylist.BuiltOn, denylist.Followed)
	}
	return o.remove(ctx, name, denylist.Copies, denylist.Followed)
}

// RemoveBuiltOn lifts the block of an image's descendants, and keeps that of the image.
func (o Operator) RemoveBuiltOn(ctx context.Context, name string) (*Lifted, error) {
	return o.remove(ctx, name, denylist.BuiltOn)
}

// remove lifts the entries of some kinds that name an image.
func (o Operator) remove(ctx context.Context, name string, kinds ...denylist.Kind) (*Lifted, error) {
	blocks, err := o.Images.Store.Blocks(store.IgnoreGaps(ctx)) // Damage must not prevent the change.
	if err != nil {
		return nil, err
	}
	followed, err := o.Images.Store.FollowedBlocks(store.IgnoreGaps(ctx))
	if err != nil {
		return nil, err
	}
	known := digestsOf(blocks)
	for _, b := range followed {
		known = append(known, b.Digest)
	}
	image, err := o.resolve(ctx, name, known)
	if err != nil {
		return nil, err
	}
	var lifted, kept []denylist.Entry
	for _, b := range blocks {
		if b.Named() == image.Digest && slices.Contains(kinds, b.Kind()) {
			lifted = append(lifted, b)
		} else {
			kept = append(kept, b)
		}
	}
	result := &Lifted{Lifted: []Entry{}, Notices: overlaps(image.Digest, lifted, kept)}
	if slices.Contains(kinds, denylist.Followed) {
		if err := o.liftFollowed(ctx, image, followed, result); err != nil {
			return nil, err
		}
	}
	if len(lifted)+len(result.Followed) == 0 {
		why := append([]string{string(image.Digest) + " has no block of its own"}, result.Notices...)
		return nil, imageadmin.Error{Kind: imageadmin.Refused, Err: errors.New(strings.Join(why, "; "))}
	}
	for _, b := range lifted {
		err := o.Images.Store.Unblock(ctx, b.Image)
		action := ActionRemove
		if b.IsBuiltOn() {
			action = ActionRemoveBuiltOn
		}
		o.audit(action, image, err)
		if err != nil && !errors.Is(err, images.ErrNotBlocked) {
			return nil, err
		}
		result.Lifted = append(result.Lifted, EntryOf(&b))
	}
	for _, b := range lifted {
		restored, err := o.Images.Store.RestoreUnblocked(ctx, b)
		if err != nil {
			restored.Left = append(restored.Left, "some images: "+err.Error())
		}
		for _, why := range restored.Left {
			result.Notices = append(result.Notices, "the cache has not restored "+why)
		}
	}
	return result, nil
}

func digestsOf(blocks []denylist.Entry) (digests []digest.Digest) {
	for _, b := range blocks {
		digests = append(append(digests, b.Digests()...), b.Named())
	}
	return digests
}

// overlaps names the kept blocks that cover the image d, its descendants, or a lifted image.
func overlaps(d digest.Digest, lifted, kept []denylist.Entry) (notices []string) {
	isLifted := map[digest.Digest]bool{d: true}
	for _, b := range lifted {
		for _, part := range b.Digests() {
			isLifted[part] = true
		}
	}
	for _, b := range kept {
		var what string
		switch digests := b.Digests(); {
		case b.Image == denylist.ImageName(d):
			what = "the image itself stays blocked"
		case slices.Contains(b.Layers(), d):
			what = "another block covers the layer"
		case slices.Contains(digests, d):
			what = "another block covers the image"
		case b.IsBuiltOn() && b.Named() == d:
			what = "the images that are built on it stay blocked"
		case slices.ContainsFunc(digests, func(part digest.Digest) bool { return isLifted[part] }):
			what = "another block covers some of its platforms, copies, or descendants"
		default:
			continue
		}
		notices = append(notices, fmt.Sprintf("%s (to allow it: %s)", what, b.LiftCommand()))
	}
	return notices
}

// resolve returns the digest that a user has named, with its repository if the name has one. An
// abbreviated digest is completed from known, and from the repository or else the search index.
func (o Operator) resolve(ctx context.Context, name string, known []digest.Digest) (image images.ImageRef, err error) {
	name = strings.TrimSpace(name)
	image, err = ParseName(name)
	if err != nil {
		return image, err
	}
	if image.Repository != "" {
		resolved, err := o.Images.Resolve(ctx, image.Repository)
		if err != nil {
			return image, err
		}
		image.Repository = resolved.Repository
	}
	needsRepository := image.Repository != "" && (image.Digest == "" || imageadmin.IsShort(image.Digest))
	switch {
	case needsRepository && !o.mayPull(image.Repository):
		return image, imageadmin.Error{Kind: imageadmin.Unknown, Err: fmt.Errorf("%s: there is no such image, or you may not pull it; give its full digest", name)}
	case image.Digest == "":
		t, err := o.Images.Store.Tag(ctx, image.Repository, image.Tag)
		if errors.Is(err, images.ErrTagUnknown) {
			err = imageadmin.Error{Kind: imageadmin.Unknown, Err: fmt.Errorf(`%s: there is no such tag; give the digest, which "history" shows for a deleted tag`, name)}
		}
		image.Digest = t.Digest
		return image, err
	case needsRepository:
		err := o.Images.Store.EachManifest(ctx, image.Repository, func(d digest.Digest, _ *format.Record, references []db.Reference) error {
			known = append(known, d)
			for _, r := range references {
				known = append(known, r.Digest)
			}
			return nil
		})
		if err != nil {
			return image, err
		}
	case imageadmin.IsShort(image.Digest) && o.Search != nil:
		stored, err := o.Search.WithPrefix(ctx, image.Digest, o.mayPull)
		if err != nil {
			return image, err
		}
		known = append(known, stored...)
	}
	if imageadmin.IsShort(image.Digest) {
		image.Digest, err = imageadmin.Expand(image.Digest, known)
		if err != nil && image.Repository == "" {
			err = fmt.Errorf("%w, or REPOSITORY@DIGEST", err)
		}
	}
	return image, err
}

// ParseName parses DIGEST, REPOSITORY:TAG, or REPOSITORY@DIGEST. The digest may be abbreviated.
func ParseName(name string) (images.ImageRef, error) {
	if bare, err := imageadmin.ParseReference("any@" + strings.TrimPrefix(name, "@")); err == nil {
		return images.ImageRef{Digest: bare.Digest}, nil
	}
	image, err := imageadmin.ParseReference(name)
	isMistypedDigest := digest.Algorithm(image.Repository).Available()
	if err == nil && (isMistypedDigest || (image.Tag == "" && image.Digest == "")) {
		err = imageadmin.Error{Kind: imageadmin.Invalid, Err: fmt.Errorf("%.200q names no image; give a digest, REPOSITORY:TAG, or REPOSITORY@DIGEST", name)}
	}
	return image, err
}

func (o Operator) mayPull(repository string) bool {
	return o.Images.Visible == nil || o.Images.Visible(repository)
}

func (o Operator) audit(action string, image images.ImageRef, err error) {
	if o.Images.Audit != nil {
		o.Images.Audit(action, image, err)
	}
}
