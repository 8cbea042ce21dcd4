package blockadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Plan searches every repository for what the block of an image or a layer would cover.
func (o Operator) Plan(ctx context.Context, name string, builtOn bool) (*Plan, error) {
	ctx = store.IgnoreGaps(ctx) // Damage must not prevent a block, and the search reports its gaps.
	stored, err := o.Images.Store.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	image, err := o.resolve(ctx, name, digestsOf(stored.Entries()))
	if err != nil {
		return nil, err
	}
	p := &Plan{Digest: image.Digest, BuiltOn: builtOn, Images: []Image{}, named: image}
	runs, err := running.Read(ctx, o.Images.Store)
	if err != nil {
		p.Concerns = append(p.Concerns, "cannot check whether the images run: "+err.Error())
	}
	uses, err := o.Search.Uses(ctx, image.Digest, func(string) bool { return true }, runs)
	if err != nil {
		return nil, err
	}
	if uses.IsArtifactConfig {
		return nil, imageadmin.Error{Kind: imageadmin.Invalid, Err: fmt.Errorf("%s is a configuration that unrelated artifacts can share; give the digest of a manifest", image.Digest)}
	}
	if len(uses.Copies) == 0 {
		layer, err := o.findLayer(ctx, p, image.Digest)
		if err != nil {
			return nil, err
		}
		if layer != nil {
			p.Layers = []Layer{*layer}
		}
		if earlier := entryNamed(stored, denylist.ImageName(p.Digest)); layer != nil || earlier.IsOfLayers() {
			return p, o.planLayers(ctx, p, stored)
		}
	}
	if err := o.planEntries(ctx, p, uses, stored); err != nil {
		return nil, err
	}

	planned, after := denylist.New(p.blocks...), stored.With(p.blocks...)
	covered := o.addImages(ctx, p, planned, uses)
	p.noteEnvironments(covered)
	o.noteSharedIndexes(ctx, p, covered, after)
	o.noteGaps(ctx, p, uses)
	o.noteRelatives(ctx, p, uses, after)
	o.noteDelays(ctx, p)
	p.unmarkComplete(stored)
	return p, nil
}

// planEntries sets p.blocks to the entries that fit into the list. They are marked as incomplete
// for now, so that the mark has room.
func (o Operator) planEntries(ctx context.Context, p *Plan, uses *search.Uses, stored *denylist.List) error {
	ofCopies := o.readArtifacts(ctx, p, uses.Copies)
	var ofBases []digest.Digest
	for _, build := range o.readBuilds(ctx, p, uses.Copies) {
		ofCopies = append(ofCopies, build.CopyFingerprint())
		ofBases = append(ofBases, build.BaseFingerprint())
	}
	entry := func(name string, parts []digest.Digest) denylist.Entry {
		return denylist.Entry{Image: name, Parts: append(parts, denylist.Incomplete)}
	}
	own := entry(denylist.ImageName(p.Digest), partsOf(p.Digest, uses.Copies, slices.Concat(uses.Platforms, ofCopies)))
	fitting, err := o.Images.Store.FittingBlocks(ctx, []denylist.Entry{own})
	if err != nil {
		return err
	}
	if fitting == 0 {
		return imageadmin.Error{Kind: imageadmin.Refused, Err: images.ErrTooManyBlocks}
	}
	p.blocks = []denylist.Entry{own}
	if !p.BuiltOn {
		return nil
	}

	name := denylist.BuiltOnName(p.Digest)
	ofBases = partsOf(p.Digest, nil, ofBases)
	isNew := func(part digest.Digest) bool { return !slices.Contains(entryNamed(stored, name).Parts, part) }
	if variants := o.unblocked(ctx, p, uses.Variants, stored); !variants.isEmpty() && slices.ContainsFunc(ofBases, isNew) {
		ofBases = nil
		p.Problems = append(p.Problems, "later builds on the image are not refused, because they cannot be told apart from builds on these unblocked images: "+variants.String())
	}
	all := partsOf(p.Digest, uses.Descendants, ofBases)
	if len(all) == 0 {
		return nil
	}
	// The fingerprints suffice, but the digests also work without reading a configuration.
	for _, parts := range [][]digest.Digest{all, ofBases} {
		blocks := []denylist.Entry{own, entry(name, parts)}
		fitting, err := o.Images.Store.FittingBlocks(ctx, blocks)
		if err != nil {
			return err
		}
		if len(parts) == 0 || fitting < len(blocks) {
			continue
		}
		p.blocks = blocks
		p.refusesLaterBuilds = len(ofBases) > 0
		if len(parts) < len(all) {
			p.Warnings = append(p.Warnings, fmt.Sprintf("the list of blocks has no room for the digests of the %d stored images that are built on it, "+
				"so they are refused only while their configurations can be read", len(uses.Descendants)))
		}
		return nil
	}
	p.Problems = append(p.Problems, "only the image is blocked, because the list of blocks has no room for the images that are built on it; lift old blocks, and repeat the block")
	return nil
}

// entryNamed returns the zero value if l has no such entry.
func entryNamed(l *denylist.List, name string) denylist.Entry {
	for _, e := range l.Entries() {
		if e.Image == name {
			return e
		}
	}
	return denylist.Entry{}
}

// unmarkComplete removes the mark from the entries that have no gaps. An entry that was complete
// stays so, because a repetition keeps its parts.
func (p *Plan) unmarkComplete(stored *denylist.List) {
	for i, b := range p.blocks {
		earlier := entryNamed(stored, b.Image)
		wasComplete := earlier.Image != "" && !earlier.IsIncomplete()
		if len(p.Problems) == 0 || wasComplete {
			p.blocks[i].Parts = slices.DeleteFunc(b.Parts, func(part digest.Digest) bool { return part == denylist.Incomplete })
		}
	}
}

// readArtifacts returns the fingerprints of the copies that no configuration identifies.
func (o Operator) readArtifacts(ctx context.Context, p *Plan, copies []search.UsedImage) (fingerprints []digest.Digest) {
	for _, image := range copies {
		if image.IsIndex || image.IsIdentifiedByConfig {
			continue
		}
		m, err := o.Images.Store.ManifestEvenIfDeleted(ctx, image.Repository, image.Digest)
		if err != nil {
			p.Problems = append(p.Problems, fmt.Sprintf("later copies may be accepted, because the manifest %s cannot be read; repeat the block", image.Digest))
			continue
		}
		fingerprints = append(fingerprints, denylist.ArtifactFingerprint(m.Document()))
	}
	return fingerprints
}

// readBuilds reads each configuration of the copies from one of the repositories that have it.
func (o Operator) readBuilds(ctx context.Context, p *Plan, copies []search.UsedImage) (builds []*denylist.Build) {
	isRead := make(map[digest.Digest]bool)
	for _, image := range copies {
		if !image.IsIdentifiedByConfig || isRead[image.Config] {
			continue
		}
		var build *denylist.Build
		config, err := o.Images.Store.BlobEvenIfDeleted(ctx, image.Repository, image.Config)
		if err == nil {
			build, err = images.ReadBuild(ctx, config)
		}
		switch {
		case err == nil:
			isRead[image.Config] = true
			builds = append(builds, build)
		case !errors.Is(err, images.ErrBlobUnknown) && !errors.Is(err, images.ErrConfigTooLarge): // noteGaps reports these.
			p.Problems = append(p.Problems, fmt.Sprintf("later copies and builds may be accepted, because the configuration %s cannot be read; repeat the block", image.Config))
		}
	}
	return builds
}

// partsOf returns the digests of some images and of their configurations, except for root.
func partsOf(root digest.Digest, found []search.UsedImage, more []digest.Digest) []digest.Digest {
	parts := slices.Clone(more)
	for _, image := range found {
		parts = append(parts, image.Digest)
		if image.IsIdentifiedByConfig {
			parts = append(parts, image.Config)
		}
	}
	slices.Sort(parts)
	return slices.DeleteFunc(slices.Compact(parts), func(d digest.Digest) bool { return d == "" || d == root })
}

// refusing returns the entry of l that refuses a stored manifest outside the cache, or nil.
func (o Operator) refusing(ctx context.Context, p *Plan, l *denylist.List, repository string, d digest.Digest) *denylist.Entry {
	const unread = `some images cannot be read, so the block may cover more than is listed; see "status", and repeat the block`
	e, err := o.Images.Store.Judge(l).OfDigest(ctx, denylist.Place{Repository: repository}, d)
	if err != nil && !slices.Contains(p.Problems, unread) {
		p.Problems = append(p.Problems, unread)
	}
	return e
}

// addImages lists and returns the found images that the planned entries refuse.
func (o Operator) addImages(ctx context.Context, p *Plan, planned *denylist.List, uses *search.Uses) (covered []search.UsedImage) {
	for _, image := range slices.Concat(uses.Copies, uses.Descendants, uses.Variants, uses.Similar) {
		e := o.refusing(ctx, p, planned, image.Repository, image.Digest)
		if e == nil {
			continue
		}
		covered = append(covered, image)
		o.addImage(p, image, e.IsBuiltOn())
	}
	return covered
}

func (o Operator) addImage(p *Plan, image search.UsedImage, isDescendant bool) {
	if !o.mayPull(image.Repository) {
		p.Hidden++
		return
	}
	p.Images = append(p.Images, Image{Repository: image.Repository, Digest: image.Digest, Tags: image.Tags, BuiltOn: isDescendant, Deleted: image.Deleted})
}

func (p *Plan) noteEnvironments(covered []search.UsedImage) {
	for _, image := range covered {
		p.Environments = append(p.Environments, image.Environments...)
	}
	slices.Sort(p.Environments)
	p.Environments = slices.Compact(p.Environments)
	if len(p.Environments) > 0 {
		p.Concerns = append(p.Concerns, "these environments run a covered image, and its containers will not start on another host: "+names{shown: p.Environments}.String())
	}
}

// noteSharedIndexes names the indexes that lose some of their platforms.
func (o Operator) noteSharedIndexes(ctx context.Context, p *Plan, covered []search.UsedImage, after *denylist.List) {
	var shared names
	seen := make(map[string]bool)
	for _, image := range covered {
		for _, index := range image.Indexes {
			key := images.Name(image.Repository, "", index.Digest)
			if seen[key] || index.Deleted {
				continue
			}
			seen[key] = true
			if o.refusing(ctx, p, after, image.Repository, index.Digest) == nil {
				shared.add(nameOf(image.Repository, index.Tags, index.Digest), o.mayPull(image.Repository))
			}
		}
	}
	if !shared.isEmpty() {
		p.Concerns = append(p.Concerns, "these indexes share a blocked platform, but are still served, so a host that already has that platform still starts it: "+shared.String())
	}
}

// gapsOf says which repositories a search may have missed.
func (o Operator) gapsOf(uses *search.Uses) (problems []string) {
	var unsearched names
	for _, repository := range uses.Unsearched {
		unsearched.add(repository, o.mayPull(repository))
	}
	if !unsearched.isEmpty() {
		problems = append(problems, `repeat the command when these repositories can be searched, and see "status" if that takes long: `+unsearched.String())
	}
	if uses.IsCatalogDamaged {
		problems = append(problems, `the list of repositories is damaged, so some may not have been searched; run "repair", and repeat the command`)
	}
	return problems
}

// noteGaps says what the search could not examine.
func (o Operator) noteGaps(ctx context.Context, p *Plan, uses *search.Uses) {
	p.Problems = append(p.Problems, o.gapsOf(uses)...)
	if len(uses.Copies) == 0 {
		p.Warnings = append(p.Warnings, "no repository has this digest, so its platforms and copies are unknown, and are covered only if an earlier block has found them")
		if p.BuiltOn {
			p.Problems = append(p.Problems, "the image is not stored, so the images that are built on it cannot be found")
		}
	}
	gaps := &p.Warnings
	if p.BuiltOn {
		gaps = &p.Problems
	}
	for _, platform := range uses.Untraced[:min(len(uses.Untraced), maxNames)] {
		*gaps = append(*gaps, fmt.Sprintf("the platform %s is blocked, but not traced, because it is not stored, so its copies and the images that are built on it are unknown%s",
			cmp.Or(platform.Platform, string(platform.Digest)), o.adviseFetch(platform.Repository, platform.Digest)))
	}
	isMalformed := func(image search.UsedImage) bool { return image.Config != "" && !image.IsIdentifiedByConfig }
	if i := slices.IndexFunc(uses.Copies, isMalformed); i >= 0 && p.BuiltOn {
		p.Problems = append(p.Problems, fmt.Sprintf("the images that are built on %s cannot be recognized, because its configuration is malformed or has no diff_ids; "+
			"to refuse them, block the digest of its last layer", uses.Copies[i].Digest))
	}
	own := denylist.New(p.blocks[0])
	isCopy := func(image search.UsedImage) bool {
		return o.refusing(ctx, p, own, image.Repository, image.Digest) != nil
	}
	if i := slices.IndexFunc(uses.Unread, isCopy); i >= 0 {
		image := uses.Unread[i]
		*gaps = append(*gaps, fmt.Sprintf("the configuration of %s is not stored or is too large, so its converted copies and the images that are built on it are unknown%s",
			image.Digest, o.adviseFetch(image.Repository, image.Digest)))
	}
}

// adviseFetch ends a message about a manifest that the cache lacks, wholly or in part.
func (o Operator) adviseFetch(repository string, d digest.Digest) string {
	if !o.mayPull(repository) || !o.Images.IsCached(repository) {
		return ""
	}
	return fmt.Sprintf(`; run "mirror pull %s@%s" before the block, or lift the block for that and repeat it`, repository, d)
}

// noteRelatives names the images that may or may not be related to the blocked one.
func (o Operator) noteRelatives(ctx context.Context, p *Plan, uses *search.Uses, after *denylist.List) {
	note := func(notes *[]string, found names, text string) {
		if !found.isEmpty() {
			*notes = append(*notes, text+": "+found.String())
		}
	}
	note(&p.Concerns, o.unblocked(ctx, p, uses.Supposed, nil), "these images are covered as copies, although they have other layers, and share only a configuration that cannot be read")
	note(&p.Concerns, o.unblocked(ctx, p, uses.Variants, after),
		"these images have the same layers, but stay unblocked, because they have another entrypoint, command, environment, user, working directory, or platform, and may be the clean original")
	if !p.BuiltOn {
		note(&p.Warnings, o.unblocked(ctx, p, uses.Descendants, after), "these images are built on it, and are still served unless you include them")
		return
	}
	note(&p.Concerns, o.unblocked(ctx, p, uses.Similar, after), "these images begin with the same layers, but stay unblocked, because their history differs")
	note(&p.Warnings, o.unblocked(ctx, p, uses.Unread, after), "these images may be built on it, but their configuration is not stored or is too large")
}

// unblocked names the found images that no entry of l refuses.
func (o Operator) unblocked(ctx context.Context, p *Plan, found []search.UsedImage, l *denylist.List) (list names) {
	for _, image := range found {
		if o.refusing(ctx, p, l, image.Repository, image.Digest) == nil {
			list.add(nameOf(image.Repository, image.Tags, image.Digest), o.mayPull(image.Repository))
		}
	}
	return list
}

// noteDelays names the delayed tags that will skip their delay.
func (o Operator) noteDelays(ctx context.Context, p *Plan) {
	ended, err := o.Mirror.EndedDelays(ctx, p.blocks...)
	if err != nil {
		p.Concerns = append(p.Concerns, "cannot check whether a tag will now serve its waiting image without a delay: "+err.Error())
	}
	hidden := 0
	for _, image := range ended {
		if o.mayPull(image.Repository) {
			p.Concerns = append(p.Concerns, mirroradmin.DescribeUndelayed(image))
		} else {
			hidden++
		}
	}
	if hidden > 0 {
		p.Concerns = append(p.Concerns, fmt.Sprintf("delayed tags that you may not pull will serve their waiting images without a delay: %d", hidden))
	}
}
