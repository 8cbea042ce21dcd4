package distgc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// ErrIncomplete means that a part of an image is gone or damaged.
var ErrIncomplete = errors.New("the image is incomplete; push it again")

// maxPasses limits how often a Keeper takes new marks off one image.
const maxPasses = 5

// Keeper protects files from collections.
type Keeper struct {
	FS *driverfs.FS
	// ToleratesLoss ignores the parts that are damaged, or that something other than Collect has
	// deleted. A pull-through cache has such parts.
	ToleratesLoss bool
	// IsOptional reports whether an index may lack the manifest with the given link, although that
	// was swept. It does not apply to nested indexes. If it is nil, no manifest is optional.
	IsOptional func(link string) bool
}

// Keep keeps a blob's data, or the link of a layer or a manifest with everything below that link.
// When it returns nil, only a survey that begins later can find these files unused.
func (k Keeper) Keep(ctx context.Context, at distpath.Path) error {
	root := part{digest: at.Digest, isManifest: at.Kind == distpath.Manifest, needsContent: at.Kind == distpath.Blob}
	if at.Kind != distpath.Blob {
		root.link = linkOf(at.Repository, at.Digest, root.isManifest)
	}
	return k.keep(ctx, at.Repository, root)
}

// KeepTarget is like Keep for a link that is about to be written, so it skips the link itself.
func (k Keeper) KeepTarget(ctx context.Context, at distpath.Path) error {
	return k.keep(ctx, at.Repository, part{digest: at.Digest, isManifest: at.Kind == distpath.Manifest, needsContent: true})
}

// Confirm is like Keep for a manifest whose links have just been written. If the image is
// incomplete, Confirm marks its revision, so that no client that asks for it skips its parts.
func (k Keeper) Confirm(ctx context.Context, at distpath.Path) error {
	refusal := k.Keep(ctx, at)
	if !errors.Is(refusal, ErrIncomplete) {
		return refusal
	}
	if link, err := k.FS.Open(ctx, distpath.ManifestLink(at.Repository, at.Digest)); err == nil {
		_ = link.Mark(ctx) // The refusal matters more than this error.
	}
	return refusal
}

func linkOf(repository string, d distpath.Digest, isManifest bool) string {
	if isManifest {
		return distpath.ManifestLink(repository, d)
	}
	return distpath.LayerLink(repository, d)
}

func (k Keeper) keep(ctx context.Context, repository string, root part) error {
	for range maxPasses {
		marked, err := k.findMarks(ctx, repository, root)
		if err != nil {
			return err
		}
		if len(marked) == 0 {
			return nil
		}
		// If a file has just gone, the next pass decides whether the image needs it.
		if err := keepFromTheBottom(ctx, marked); err != nil && !isAbsent(err) && !isDamaged(err) {
			return err
		}
	}
	return errors.New("garbage collections keep marking the image; push it again")
}

func keepFromTheBottom(ctx context.Context, levels [][]*driverfs.File) error {
	for _, files := range slices.Backward(levels) {
		if err := each(ctx, files, func(ctx context.Context, f *driverfs.File) error { return f.Keep(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// part is a link with its blob, or only one of the two.
type part struct {
	link         string
	digest       distpath.Digest // zero for a referrer's record
	isManifest   bool
	isOptional   bool // the image is complete even if the link was swept
	needsContent bool // the blob is needed even without the link
}

// findMarks reads an image level by level, and returns the marked files of each level.
func (k Keeper) findMarks(ctx context.Context, repository string, root part) (marked [][]*driverfs.File, err error) {
	seen := make(map[part]bool)
	for parts := []part{root}; len(parts) > 0; {
		l := &level{Keeper: k, repository: repository, root: root, seen: seen}
		if err := each(ctx, parts, l.read); err != nil {
			return nil, err
		}
		if l.refusal != nil {
			// A cache of descriptors can hide that a blob is gone, but not the mark on its link.
			_ = each(ctx, l.dangling, func(ctx context.Context, link *driverfs.File) error { return link.Mark(ctx) })
			return nil, l.refusal
		}
		for _, files := range [][]*driverfs.File{l.markedLinks, l.markedBlobs} {
			if len(files) > 0 {
				marked = append(marked, files)
			}
		}
		parts = l.next
	}
	return marked, nil
}

// level collects the results of reading the parts at one depth of an image.
type level struct {
	Keeper
	repository string
	root       part

	mu                       sync.Mutex // guards the following fields
	seen                     map[part]bool
	next                     []part
	markedLinks, markedBlobs []*driverfs.File
	refusal                  error            // wraps ErrIncomplete
	dangling                 []*driverfs.File // unmarked links whose blobs are gone
}

func (l *level) read(ctx context.Context, p part) error {
	var link, blob *driverfs.File
	var linkErr, blobErr error
	var both sync.WaitGroup
	if p.link != "" {
		both.Go(func() { link, linkErr = l.FS.Open(ctx, p.link) })
	}
	hasBlob := p.digest != distpath.Digest{}
	if hasBlob {
		blob, blobErr = l.FS.Open(ctx, distpath.BlobData(p.digest))
	}
	both.Wait()

	target := p.digest
	if link != nil && hasBlob {
		target, linkErr = readLink(ctx, link)
	}
	isLost := errors.Is(linkErr, driverfs.ErrSwept) && !p.isOptional
	switch {
	case linkErr == nil:
		l.note(&l.markedLinks, link)
	case isLost || !isAbsent(linkErr):
		return l.refuse(linkErr, nil)
	case !p.needsContent:
		// Distribution has allowed the gap, or a client has deleted the link.
		if p.isManifest && p != l.root { // A build cache's index lists layers.
			l.add(part{link: distpath.LayerLink(l.repository, p.digest), digest: p.digest})
		}
		return nil
	}
	switch {
	case !hasBlob:
		return nil
	case target != p.digest:
		l.add(part{link: linkOf(l.repository, target, p.isManifest), digest: target, isManifest: p.isManifest, needsContent: true})
		return nil
	case blobErr != nil:
		return l.refuse(blobErr, link)
	}
	l.note(&l.markedBlobs, blob)
	if !p.isManifest {
		return nil
	}
	m, err := readManifest(ctx, blob)
	if err != nil {
		return l.refuse(err, nil)
	}
	l.addPartsOf(p, m)
	return nil
}

func (l *level) addPartsOf(p part, m *manifest) {
	for _, d := range m.layers {
		l.add(part{link: distpath.LayerLink(l.repository, d), digest: d})
	}
	for _, d := range m.foreign {
		l.add(part{link: distpath.LayerLink(l.repository, d), digest: d, isOptional: true})
	}
	for _, d := range m.children {
		link := distpath.ManifestLink(l.repository, d)
		l.add(part{link: link, digest: d, isManifest: true, isOptional: p == l.root && l.IsOptional != nil && l.IsOptional(link)})
	}
	if m.subject != (distpath.Digest{}) {
		l.add(part{link: distpath.ReferrerRecord(l.repository, m.subject, m.artifactType, p.digest)})
	}
}

// refuse notes that a part is gone or damaged, and returns any other error. link is the part's link
// if only its blob is affected.
func (l *level) refuse(err error, link *driverfs.File) error {
	switch {
	case !isAbsent(err) && !isDamaged(err):
		return err
	case l.ToleratesLoss && !errors.Is(err, driverfs.ErrSwept):
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refusal = fmt.Errorf("%w: %s", ErrIncomplete, err.Error()) // It must not pass for a missing path.
	if link != nil && !link.Info().NeedsKeeping() {
		l.dangling = append(l.dangling, link)
	}
	return nil
}

func (l *level) add(p part) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.seen[p] {
		l.seen[p] = true
		l.next = append(l.next, p)
	}
}

func (l *level) note(marked *[]*driverfs.File, f *driverfs.File) {
	if f == nil || !f.Info().NeedsKeeping() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	*marked = append(*marked, f)
}
