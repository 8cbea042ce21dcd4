package blockadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// PurgePlan says what the purge of a block removes.
type PurgePlan struct {
	// Block is the stored entry, with the copies of its layers that have arrived since.
	Block denylist.Entry
	// Descendants is the block of the images that are built on it, if the purge also includes those
	// that only the bucket has.
	Descendants *denylist.Entry
	// Images holds the manifests to remove. Each index precedes its platforms.
	Images []search.UsedImage
	// Kept lists the covered manifests that must stay, and the indexes that keep them.
	Kept     []gc.Remaining
	Problems []string // why something may be missing
	// BucketProblems are like Problems, but matter only if the purge includes a bucket.
	BucketProblems []string
}

// FindBlock returns the registry-wide block of an image or of some layers.
func (o Operator) FindBlock(ctx context.Context, name string) (denylist.Entry, error) {
	stored, err := o.Images.Store.StoredDenylist(ctx)
	if err != nil {
		return denylist.Entry{}, err
	}
	image, err := o.resolve(ctx, name, digestsOf(stored.Entries()))
	if err != nil {
		return denylist.Entry{}, err
	}
	block := entryNamed(stored, denylist.ImageName(image.Digest))
	if block.Image == "" {
		return block, refusedf(`%s names no block of this registry; run "block add" first, also on a follower, or take the digest from "block list"`, image.Digest)
	}
	return block, nil
}

func refusedf(format string, args ...any) error {
	return imageadmin.Error{Kind: imageadmin.Refused, Err: fmt.Errorf(format, args...)}
}

// PlanPurge finds what a block covers in every repository. builtOn includes the blocked descendants
// of an image.
func (o Operator) PlanPurge(ctx context.Context, block denylist.Entry, builtOn bool) (*PurgePlan, error) {
	stored, err := o.Images.Store.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	block.Parts = slices.Clone(block.Parts)
	unclaimed, problems := o.findUnclaimed(ctx, block)
	for _, d := range unclaimed {
		block.Parts = append(block.Parts, denylist.LayerPart(d))
	}
	entries := []denylist.Entry{block}
	switch descendants := entryNamed(stored, denylist.BuiltOnName(block.Named())); {
	case block.IsOfLayers(): // The descendants have the layers too.
	case descendants.Image != "":
		entries = append(entries, descendants)
	case builtOn:
		return nil, refusedf(`the images that are built on %s are not blocked; run "block add --built-on" first, or leave out --built-on`, block.Named())
	}
	coverage, err := o.Covered(ctx, entries...)
	if err != nil {
		return nil, err
	}
	p := &purgePlanner{Operator: o, kept: make(map[db.Object]string), isDescendant: make(map[db.Object]bool)}
	p.plan.Block = block
	p.plan.Problems = slices.Concat(problems, coverage.Problems)
	switch gaps := block.Gaps(); {
	case len(gaps) > 0:
		p.plan.Problems = append(p.plan.Problems, explainGaps(block.Named(), gaps))
	case block.IsIncomplete():
		p.plan.Problems = append(p.plan.Problems, `the block is incomplete, so it may miss some copies; repeat "block add" before you purge the evidence`)
	}
	for _, d := range coverage.Layers[len(block.Layers()):] {
		p.plan.Block.Parts = append(p.plan.Block.Parts, denylist.LayerPart(d))
	}
	if err := p.addWithIndexes(ctx, coverage.Images); err != nil {
		return nil, err
	}
	if !block.IsOfLayers() {
		if err := p.spareUncertain(ctx, entries, builtOn, stored); err != nil {
			return nil, err
		}
	}
	if builtOn && len(entries) > 1 {
		if entries[1].IsIncomplete() { // It may list builds on a clean variant.
			p.plan.BucketProblems = []string{`the block of the descendants is incomplete, so the bucket may keep erased ones; ` +
				`repeat "block add" with --built-on while the image is stored, or else purge them by their digests, and leave out --built-on`}
		} else {
			p.plan.Descendants = &entries[1]
		}
	}
	p.finish()
	return &p.plan, nil
}

type purgePlanner struct {
	Operator
	plan         PurgePlan
	kept         map[db.Object]string // says why an entry of Images stays
	isDescendant map[db.Object]bool
}

func objectOf(image search.UsedImage) db.Object {
	return db.Object{Repository: image.Repository, Digest: image.Digest}
}

// addWithIndexes plans the removal of some manifests, and of the indexes that list them.
func (p *purgePlanner) addWithIndexes(ctx context.Context, covered []search.UsedImage) error {
	isWanted := make(map[db.Object]bool)
	for _, image := range covered {
		isWanted[objectOf(image)] = true
		for _, index := range image.Indexes {
			isWanted[db.Object{Repository: image.Repository, Digest: index.Digest}] = true
		}
	}
	p.plan.Images = covered
	if len(isWanted) == len(covered) {
		return nil
	}
	all, err := p.selectImages(ctx, func(repository string, d digest.Digest) (bool, error) {
		return isWanted[db.Object{Repository: repository, Digest: d}], nil
	})
	p.plan.Images = slices.DeleteFunc(all, func(image search.UsedImage) bool { return !isWanted[objectOf(image)] })
	return err
}

func (p *purgePlanner) selectImages(ctx context.Context, isSelected func(repository string, d digest.Digest) (bool, error)) ([]search.UsedImage, error) {
	uses, err := p.Search.Select(ctx, func(string) bool { return true }, nil, isSelected)
	if err != nil {
		return nil, err
	}
	for _, gap := range p.gapsOf(uses) {
		if !slices.Contains(p.plan.Problems, gap) {
			p.plan.Problems = append(p.plan.Problems, gap)
		}
	}
	return uses.Copies, nil
}

// spareUncertain keeps what the block of an image does not prove to be malicious. entries has that
// block, and then the block of the descendants, if there is one.
func (p *purgePlanner) spareUncertain(ctx context.Context, entries []denylist.Entry, builtOn bool, stored *denylist.List) error {
	own := p.Images.Store.Judge(denylist.New(entries[0]))
	all := p.Images.Store.Judge(denylist.New(entries...))
	for _, image := range p.plan.Images {
		place := denylist.Place{Repository: image.Repository}
		asCopy, err := own.OfDigest(ctx, place, image.Digest)
		if err != nil {
			return err
		}
		asAny, err := all.OfDigest(ctx, place, image.Digest)
		if err != nil {
			return err
		}
		switch {
		case asAny == nil && image.IsIndex:
			p.kept[objectOf(image)] = "this index also has an unblocked platform; purge it by its digest, or block it"
		case asCopy != nil, len(entries) == 1:
		case builtOn:
			p.isDescendant[objectOf(image)] = true
		default:
			p.kept[objectOf(image)] = "it is built on the blocked image; add --built-on"
		}
	}
	if len(p.isDescendant) > 0 {
		if err := p.checkVariants(ctx, entries[1], stored); err != nil {
			return err
		}
	}
	return p.spareSupposed(ctx)
}

// checkVariants fails unless the descendants are certain to be builds on the blocked image.
func (p *purgePlanner) checkVariants(ctx context.Context, descendants denylist.Entry, stored *denylist.List) error {
	store := p.Images.Store
	bases := denylist.Entry{Image: descendants.Image, Parts: slices.Clone(descendants.Parts)}
	copies := slices.DeleteFunc(slices.Clone(p.plan.Images), func(image search.UsedImage) bool { return p.isDescendant[objectOf(image)] })
	for _, build := range p.readBuilds(ctx, new(Plan), copies) { // The entry lacks these if a variant has existed.
		bases.Parts = append(bases.Parts, build.BaseFingerprint())
	}
	l := denylist.New(bases)
	if !l.HasFingerprints() {
		return refusedf("nothing was removed, because the blocked image is gone, and its descendants may be builds on a clean variant; purge them by their digests")
	}
	variants, err := p.selectImages(ctx, func(repository string, d digest.Digest) (bool, error) {
		m, err := store.ManifestEvenIfDeleted(ctx, repository, d)
		if errors.Is(err, images.ErrManifestUnknown) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		doc := m.Document()
		build, err := store.StoredBuild(ctx, repository, doc)
		return err == nil && l.RelationOf(doc, build) == denylist.Variant, err
	})
	if err != nil {
		return err
	}
	if unblocked := p.unblocked(ctx, new(Plan), variants, stored); !unblocked.isEmpty() {
		return refusedf("nothing was removed, because the descendants may be builds on a clean variant; leave out --built-on, or block these variants: %s", unblocked)
	}
	return nil
}

// spareSupposed keeps the images that share only an unreadable configuration with the blocked one,
// and their indexes. The blocked index may be gone by now, so its tombstone names its platforms.
func (p *purgePlanner) spareSupposed(ctx context.Context) error {
	earlier, err := gc.New(p.Images.Store, gc.Options{}).PurgedFor(ctx, p.plan.Block.Named())
	if err != nil {
		return err
	}
	isCertain := map[digest.Digest]bool{p.plan.Block.Named(): true} // manifests and configurations
	for _, parts := range earlier {
		for _, d := range parts.Children {
			isCertain[d] = true
		}
	}
	for _, image := range p.plan.Images {
		if image.IsIdentifiedByConfig {
			isCertain[image.Config] = true
		}
		if slices.ContainsFunc(image.Indexes, func(index search.ListingIndex) bool { return isCertain[index.Digest] }) {
			isCertain[image.Digest] = true
		}
	}
	blocked := p.plan.Block.Digests()
	for _, image := range p.plan.Images {
		if isCertain[image.Digest] || isCertain[image.Config] || !slices.Contains(blocked, image.Config) {
			continue
		}
		p.kept[objectOf(image)] = "it may be unrelated, because it shares only a configuration that cannot be read; if it is a copy, purge it by its digest"
		for _, index := range image.Indexes {
			p.kept[db.Object{Repository: image.Repository, Digest: index.Digest}] = "this index lists the supposed copy " + string(image.Digest)
		}
	}
	return nil
}

// finish moves the images that stay, with all their platforms, to Kept. It sorts the others.
func (p *purgePlanner) finish() {
	p.plan.Images = slices.DeleteFunc(p.plan.Images, func(image search.UsedImage) bool {
		reason := p.kept[objectOf(image)]
		for _, index := range image.Indexes {
			if p.kept[db.Object{Repository: image.Repository, Digest: index.Digest}] != "" {
				reason = cmp.Or(reason, "the index "+nameOf(image.Repository, index.Tags, index.Digest)+" lists it")
			}
		}
		if reason != "" {
			p.plan.Kept = append(p.plan.Kept, gc.Remaining{Repository: image.Repository, Digest: image.Digest, Reason: reason})
		}
		return reason != ""
	})
	// The copies go last, because a repetition needs them to check for variants.
	stage := func(image search.UsedImage) int {
		switch {
		case image.IsIndex:
			return 0
		case p.isDescendant[objectOf(image)]:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(p.plan.Images, func(a, b search.UsedImage) int {
		return cmp.Or(stage(a)-stage(b), len(a.Indexes)-len(b.Indexes)) // A nested index has more of them.
	})
}
