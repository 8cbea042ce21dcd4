package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// These limits bound the copy of one image, so that a source cannot prolong it forever by serving
// more and more child manifests or referrers.
const (
	maxDepth     = 8      // maximum nesting depth of indexes
	maxManifests = 10_000 // maximum number of manifests, including children and referrers
)

// Copy stores an image in the target: the manifest d, its blobs, its children, and the referrers of
// d and of the children. It adds only what the target lacks, and sets no tag. mediaType is a hint,
// and may be "". Use IsRefusal to classify the errors that Copy returns.
//
// If the source lacks some children of an index, the index is stored without them. It may then have
// no children at all, so call CheckTag before tagging it.
//
// similar lists images of the target repository that can supply the bases of deltas, in the order
// of preference.
func (r *Repository) Copy(ctx context.Context, d digest.Digest, mediaType string, similar ...digest.Digest) error {
	return withSlotIfNeeded(ctx, r.copier.largeCopies, func(hasSlot bool) error { return r.tryCopy(ctx, d, mediaType, similar, hasSlot) })
}

func (r *Repository) tryCopy(ctx context.Context, d digest.Digest, mediaType string, similar []digest.Digest, hasSlot bool) error {
	im := &image{Repository: r, similar: similar, hasSlot: hasSlot, visited: make(map[digest.Digest]error)}
	if err := im.manifest(ctx, d, mediaType, 0); err != nil {
		return err
	}
	for i := 0; i < len(im.subjects); i++ { // The list grows, because referrers can have referrers.
		referrers, err := r.copier.source.Referrers(ctx, r.from, im.subjects[i])
		if err != nil {
			return fmt.Errorf("the referrers of %s %w: %w", im.subjects[i], errUnreadable, err)
		}
		missing := make(map[digest.Digest]bool)
		for _, ref := range referrers {
			if err := im.manifest(ctx, ref.Digest, ref.MediaType, 0); isMissing(err) {
				missing[ref.Digest] = true
			} else if errors.Is(err, images.ErrPurged) || errors.Is(err, images.ErrBlocked) {
				// The image is complete without this referrer.
				if r.Salvage != nil {
					r.Salvage(ref.Digest, err)
				}
			} else if err != nil {
				return fmt.Errorf("referrer %s: %w", ref.Digest, err)
			}
		}
		if err := r.checkDeleted(ctx, im.subjects[i], missing); err != nil {
			return err
		}
	}
	return nil
}

// checkDeleted verifies that the referrers in missing, which the source did not serve, were really
// deleted from the source. It fails if the source's referrers API still lists one of them. It
// ignores the index under the referrers fallback tag (sha256-DIGEST), because that index is not
// updated when a referrer is deleted.
func (r *Repository) checkDeleted(ctx context.Context, subject digest.Digest, missing map[digest.Digest]bool) error {
	if len(missing) == 0 {
		return nil
	}
	referrers, err := r.copier.source.CurrentReferrers(ctx, r.from, subject)
	if err != nil {
		return fmt.Errorf("the referrers of %s %w: %w", subject, errUnreadable, err)
	}
	for _, ref := range referrers {
		if missing[ref.Digest] {
			return fmt.Errorf("referrer %s %w: the source lists it, but does not serve it; push it to the source again, or delete it from the source", ref.Digest, errUnreadable)
		}
	}
	return nil
}

// isMissing reports whether err means that the source lacks the requested manifest itself, as
// opposed to one of that manifest's children.
func isMissing(err error) bool {
	return err == errMissing //nolint:errorlint // errors.Is would also match a missing child's error.
}

// image is the state of one attempt of Copy.
type image struct {
	*Repository
	similar []digest.Digest // see Copy
	hasSlot bool            // see withSlotIfNeeded
	visited map[digest.Digest]error
	// subjects lists the manifests that the target now has. Copy later copies the referrers of each
	// of them.
	subjects  []digest.Digest
	readAhead map[digest.Digest]readResult // see readChildren
}

// manifest copies a manifest and its references, unless it was visited before.
func (im *image) manifest(ctx context.Context, d digest.Digest, mediaType string, depth int) error {
	if err, visited := im.visited[d]; visited {
		return err
	}
	switch {
	case depth > maxDepth:
		return fmt.Errorf("%w: indexes are nested more than %d levels deep", errTooComplex, maxDepth)
	case len(im.visited) >= maxManifests:
		return fmt.Errorf("%w: it has more than %d manifests and referrers", errTooComplex, maxManifests)
	}
	err := im.store(ctx, d, mediaType, depth)
	im.copier.manifests.Add(1)
	im.visited[d] = err
	if err == nil {
		im.subjects = append(im.subjects, d)
	}
	return err
}

func (im *image) store(ctx context.Context, d digest.Digest, mediaType string, depth int) error {
	if err := images.CheckDigest(d); err != nil {
		return err
	}
	// The lock on d is held while d's children are locked and copied. This cannot deadlock, because
	// a manifest contains the digests of its children, and so cannot be its own descendant.
	unlock, err := im.storing.Lock(ctx, d)
	if err != nil {
		return err
	}
	defer unlock()
	m, err := im.stored(ctx, d)
	if err != nil {
		return err
	}
	if isLarge(m) && !im.hasSlot {
		return errNeedsSlot
	}
	opt, isNew := &im.copier.opt, m == nil
	if isNew {
		if err := RetryStorage(ctx, func() error { return im.copier.gate.CheckPurgedManifest(ctx, im.to, d) }); err != nil {
			return err
		}
	}
	if isNew || opt.Verify {
		if m, err = im.read(ctx, d, mediaType); err != nil {
			return err
		}
	}
	mediaType, references, err := im.copier.target.References(m.Content, m.MediaType)
	if err != nil {
		return err
	}
	arriving := &images.Manifest{Digest: d, MediaType: mediaType, Content: m.Content}
	if err := RetryStorage(ctx, func() error { return im.copier.gate.CheckBlocks(ctx, im.to, arriving) }); err != nil {
		return err
	}
	// The blobs are checked even if the target already has the manifest, because they may have been
	// lost. In that case, skip optional blobs, such as foreign layers. The source may never have
	// had them, and every run would request them again.
	if !isNew && !opt.Verify {
		references = slices.DeleteFunc(references, func(ref images.Reference) bool { return ref.Optional && !ref.Manifest })
	}
	var searches map[digest.Digest]*baseSearch
	if isNew {
		searches = im.prepareSearches(ctx, m)
	}
	if err := im.copyBlobs(ctx, d, references, searches); err != nil {
		return err
	}
	if opt.Prepare != nil {
		if err := opt.Prepare(ctx, im.to, arriving); err != nil {
			return err
		}
	}
	if depth == 0 {
		release, err := im.admitIndex(ctx, d, references)
		if err != nil {
			return err
		}
		defer release()
	}
	absent, err := im.copyChildren(ctx, d, references, depth+1)
	switch {
	case err != nil:
		return err
	case !isNew:
		return nil
	case !opt.DryRun:
		if err := im.put(ctx, images.PutManifest{Content: m.Content, MediaType: mediaType, Digest: d}); err != nil {
			return err
		}
	case !im.planned.add(d, nil):
		return nil
	case im.Planned != nil:
		im.Planned(images.PutManifest{Content: m.Content, MediaType: mediaType, Digest: d}, references)
	}
	im.count(func(n *Counts) { n.Manifests++; n.Sparse += absent })
	return nil
}

// read reads a manifest from the source, and verifies it.
func (im *image) read(ctx context.Context, d digest.Digest, mediaType string) (*images.Manifest, error) {
	if result, wasRead := im.readAhead[d]; wasRead {
		return result.manifest, result.err
	}
	limit := int64(store.LargeRead)
	if im.hasSlot {
		limit = db.DefaultMaxManifest
	}
	content, stated, err := im.copier.source.Manifest(ctx, im.from, d, limit)
	switch {
	case errors.Is(err, images.ErrTooLarge) && !im.hasSlot:
		return nil, errNeedsSlot
	case errors.Is(err, fs.ErrNotExist):
		return nil, errMissing
	case errors.Is(err, images.ErrBlocked):
		return nil, fmt.Errorf("%w: %w", errBlocked, err)
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	case d.Algorithm().FromBytes(content) != d:
		return nil, errDamaged
	}
	return &images.Manifest{Content: content, MediaType: cmp.Or(mediaType, stated)}, nil
}

// copyChildren copies the manifests in the index d, and returns how many of them the source lacks.
func (im *image) copyChildren(ctx context.Context, d digest.Digest, references []images.Reference, depth int) (absent int, err error) {
	hollow, sparse := len(references) > 0, false
	for _, ref := range references {
		if !ref.Manifest {
			hollow = false
			continue
		}
		switch err := im.manifest(ctx, ref.Digest, ref.MediaType, depth); {
		case err == nil:
			alsoHollow, _ := im.hollow.get(ref.Digest)
			hollow, sparse = hollow && alsoHollow, sparse || im.IsSparse(ref.Digest)
		case isMissing(err):
			absent++
		case im.Salvage != nil && IsRefusal(err) && ctx.Err() == nil:
			im.Salvage(ref.Digest, err)
		default:
			return 0, fmt.Errorf("child %s: %w", ref.Digest, err)
		}
	}
	// Missing children are normal in an index from a pull-through cache, because the cache fetches
	// a child only when it is pulled. Do not add such an index to im.hollow or im.sparse.
	if im.origin(d) != "" {
		return absent, nil
	}
	if hollow {
		im.hollow.add(d, errHollow)
	}
	if sparse || absent > 0 {
		im.sparse.add(d, nil)
	}
	return absent, nil
}

// CopyBlobs copies blobs without their manifest. It skips the optional blobs that are missing or
// damaged.
func (r *Repository) CopyBlobs(ctx context.Context, blobs []images.Reference) error {
	return r.copyBlobs(ctx, "", blobs, nil)
}

// copyBlobs copies the blobs of the manifest d. After a failure, it starts no more transfers but
// lets the running transfers finish, because other manifests may need their blobs too.
func (r *Repository) copyBlobs(ctx context.Context, d digest.Digest, references []images.Reference, searches map[digest.Digest]*baseSearch) error {
	release, err := r.awaitRoom(ctx, references)
	if err != nil {
		return err
	}
	defer release()
	g, failed := errgroup.WithContext(context.WithoutCancel(ctx))
	g.SetLimit(r.copier.opt.Jobs)
	mirrored := r.origin(d) != ""
	for _, ref := range references {
		if ref.Manifest || failed.Err() != nil {
			continue
		}
		g.Go(func() error {
			err := r.blob(ctx, ref, searches[ref.Digest])
			if errors.Is(err, errBadBlob) && (ref.Optional || mirrored || ref.Child) {
				return nil
			}
			return err
		})
	}
	return g.Wait()
}
