package blockadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Request asks for a registry-wide block.
type Request struct {
	Image   string // see ParseName
	Reason  string
	BuiltOn bool // also block the images that extend it
	Yes     bool // accept Plan.Concerns
}

// Plan says what a registry-wide block covers.
type Plan struct {
	Digest  digest.Digest `json:"digest"`
	BuiltOn bool          `json:"built_on"` // the block includes the images that extend the image
	Images  []Image       `json:"images"`   // the covered images that the user may pull
	Hidden  int           `json:"hidden"`   // the number of further covered images
	// The environments that run a covered image.
	Environments []string `json:"environments,omitempty"`
	Concerns     []string `json:"concerns,omitempty"` // the warnings that need consent
	Warnings     []string `json:"warnings,omitempty"`
	Problems     []string `json:"problems,omitempty"` // why some copies or descendants may stay unblocked
	Blocked      []Entry  `json:"blocked,omitempty"`  // the stored entries; absent in a preview

	named  images.ImageRef
	blocks []denylist.Entry // of the image, and then of its descendants, if it has any
}

// Image is a stored manifest that a block covers.
type Image struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Tags       []string      `json:"tags,omitempty"`     // including those of the indexes that list it
	BuiltOn    bool          `json:"built_on,omitempty"` // it extends the image, instead of being a copy
	Deleted    bool          `json:"deleted,omitempty"`  // it is deleted, but could be restored
}

// Reference names the image by its digest.
func (p *Plan) Reference() string {
	if p.named.Repository == "" {
		return string(p.Digest)
	}
	return images.Name(p.named.Repository, "", p.Digest)
}

// CheckReason fails unless a reason suits a registry-wide block.
func CheckReason(reason string) error {
	if scan.CleanText(reason) == "" {
		return imageadmin.Error{Kind: imageadmin.Invalid, Err: errors.New("a block needs a reason, which every refused client will see")}
	}
	if err := images.CheckReason(reason); err != nil {
		return imageadmin.Error{Kind: imageadmin.Invalid, Err: err}
	}
	return nil
}

// Add blocks an image with what Plan finds. An incomplete block is no error, but has Problems.
func (o Operator) Add(ctx context.Context, request Request) (*Plan, error) {
	if err := CheckReason(request.Reason); err != nil {
		return nil, err
	}
	p, err := o.Plan(ctx, request.Image, request.BuiltOn)
	if err != nil {
		return nil, err
	}
	if len(p.Concerns) > 0 && !request.Yes {
		return nil, imageadmin.Error{Kind: imageadmin.Refused, Err: fmt.Errorf("nothing was blocked, because the block needs consent: %s", strings.Join(p.Concerns, "; "))}
	}
	for _, b := range p.blocks {
		b.Reason = request.Reason
		b.By = o.Images.By
		err := o.Images.Store.Block(ctx, b)
		action := ActionAdd
		if b.IsBuiltOn() {
			action = ActionAddBuiltOn
		}
		o.audit(action, p.named, err)
		switch {
		case err == nil:
			b.Since = o.Images.Store.Now()
			p.Blocked = append(p.Blocked, EntryOf(&b))
		case b.IsBuiltOn():
			p.Problems = append(p.Problems, "only the image is blocked, but not those that are built on it: "+err.Error())
		case errors.Is(err, images.ErrTooManyBlocks), errors.Is(err, images.ErrReasonInvalid):
			return nil, imageadmin.Error{Kind: imageadmin.Refused, Err: err}
		default:
			return nil, err
		}
	}
	return p, nil
}

// Plan searches every repository for what the block of an image would cover.
func (o Operator) Plan(ctx context.Context, name string, builtOn bool) (*Plan, error) {
	ctx = store.IgnoreGaps(ctx) // Damage must not prevent a block, and the search reports its gaps.
	stored, err := o.Images.Store.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	image, err := o.resolve(ctx, name, digestsOf(stored))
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

	covered := uses.Copies
	p.blocks = []denylist.Entry{{Image: denylist.ImageName(p.Digest), Parts: partsOf(p.Digest, uses.Copies, uses.Platforms)}}
	o.addImages(p, uses.Copies, false)
	if builtOn && len(uses.Descendants) > 0 {
		covered = slices.Concat(covered, uses.Descendants)
		p.blocks = append(p.blocks, denylist.Entry{Image: denylist.BuiltOnName(p.Digest), Parts: partsOf(p.Digest, uses.Descendants, nil)})
		o.addImages(p, uses.Descendants, true)
	}
	after := denylist.New(slices.Concat(stored, p.blocks)...)
	p.noteEnvironments(covered)
	o.noteSharedIndexes(p, covered, after)
	o.noteLimits(p, uses, after)
	o.noteDelays(ctx, p)
	return p, nil
}

// partsOf returns the digests of some images and of their configurations, except for root.
func partsOf(root digest.Digest, found []search.UsedImage, more []digest.Digest) []digest.Digest {
	parts := slices.Clone(more)
	for _, image := range found {
		parts = append(parts, image.Digest, image.Config)
	}
	slices.Sort(parts)
	return slices.DeleteFunc(slices.Compact(parts), func(d digest.Digest) bool { return d == "" || d == root })
}

func (o Operator) addImages(p *Plan, found []search.UsedImage, builtOn bool) {
	for _, image := range found {
		if o.mayPull(image.Repository) {
			p.Images = append(p.Images, Image{Repository: image.Repository, Digest: image.Digest, Tags: image.Tags, BuiltOn: builtOn, Deleted: image.Deleted})
		} else {
			p.Hidden++
		}
	}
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
func (o Operator) noteSharedIndexes(p *Plan, covered []search.UsedImage, after *denylist.List) {
	isServed := func(d digest.Digest) bool { return after.OfName(denylist.Place{}, d) == nil }
	var shared names
	seen := make(map[string]bool)
	for _, image := range covered {
		for _, index := range image.Indexes {
			key := images.Name(image.Repository, "", index.Digest)
			if !seen[key] && !index.Deleted && isServed(index.Digest) && slices.ContainsFunc(index.Platforms, isServed) {
				seen[key] = true
				shared.add(nameOf(image.Repository, index.Tags, index.Digest), o.mayPull(image.Repository))
			}
		}
	}
	if !shared.isEmpty() {
		p.Concerns = append(p.Concerns, "these indexes share a blocked platform, but are still served, so a host that already has that platform still starts it: "+shared.String())
	}
}

// noteLimits says what the search could not decide.
func (o Operator) noteLimits(p *Plan, uses *search.Uses, after *denylist.List) {
	unblocked := func(found []search.UsedImage) (list names) {
		for _, image := range found {
			if after.OfName(denylist.Place{}, image.Digest, image.Config) == nil {
				list.add(nameOf(image.Repository, image.Tags, image.Digest), o.mayPull(image.Repository))
			}
		}
		return list
	}
	var unsearched names
	for _, repository := range uses.Unsearched {
		unsearched.add(repository, o.mayPull(repository))
	}
	if !unsearched.isEmpty() {
		p.Problems = append(p.Problems, `repeat the block when these repositories can be searched, and see "status" if that takes long: `+unsearched.String())
	}
	if uses.IsCatalogDamaged {
		p.Problems = append(p.Problems, `the list of repositories is damaged, so some may not have been searched; run "repair", and repeat the block`)
	}
	if len(uses.Copies) == 0 {
		p.Warnings = append(p.Warnings, "no repository has this digest, so its platforms and copies are unknown, and are covered only if an earlier block has found them")
		if p.BuiltOn {
			p.Problems = append(p.Problems, "the image is not stored, so the images that are built on it cannot be found")
		}
	}
	if !p.BuiltOn {
		if descendants := unblocked(uses.Descendants); !descendants.isEmpty() {
			p.Warnings = append(p.Warnings, "these images are built on it, and are still served unless you include them: "+descendants.String())
		}
		return
	}
	if similar := unblocked(uses.Similar); !similar.isEmpty() {
		p.Concerns = append(p.Concerns, "these images begin with the same layers, but stay unblocked, because their history differs: "+similar.String())
	}
	if unread := unblocked(uses.Unread); !unread.isEmpty() {
		p.Warnings = append(p.Warnings, "these images may be built on it, but their configuration is not stored or is too large: "+unread.String())
	}
	own := denylist.New(p.blocks[0])
	isCopy := func(image search.UsedImage) bool { return own.OfName(denylist.Place{}, image.Digest) != nil }
	if i := slices.IndexFunc(uses.Unread, isCopy); i >= 0 {
		p.Problems = append(p.Problems, fmt.Sprintf("the configuration of %s is not stored or is too large, so the images that are built on it are unknown", uses.Unread[i].Digest))
	}
}

// noteDelays warns of the delayed tags that will skip their delay.
func (o Operator) noteDelays(ctx context.Context, p *Plan) {
	if o.Mirror.Delayed == nil {
		return
	}
	waiting, err := o.Mirror.Delayed.Waiting(ctx, "")
	waiting = slices.DeleteFunc(waiting, func(i delay.Image) bool { return !o.mayPull(i.Repository) })
	undelayed, blocksErr := o.Mirror.Undelayed(ctx, waiting, p.blocks...)
	p.Warnings = append(p.Warnings, undelayed...)
	if err := errors.Join(err, blocksErr); err != nil {
		p.Warnings = append(p.Warnings, "cannot check whether a tag will now serve its waiting image without a delay: "+err.Error())
	}
}

func nameOf(repository string, tags []string, d digest.Digest) string {
	if len(tags) > 0 {
		return images.Name(repository, tags[0], d)
	}
	return images.Name(repository, "", d)
}

// maxNames limits the names in one message.
const maxNames = 20

// names lists what the user may see, and counts the rest.
type names struct {
	shown  []string
	hidden int
}

func (n *names) add(name string, isVisible bool) {
	if isVisible {
		n.shown = append(n.shown, name)
	} else {
		n.hidden++
	}
}

func (n names) isEmpty() bool { return len(n.shown)+n.hidden == 0 }

func (n names) String() string {
	parts := slices.Clone(n.shown[:min(len(n.shown), maxNames)])
	if more := len(n.shown) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("%d more", more))
	}
	if n.hidden > 0 {
		parts = append(parts, fmt.Sprintf("%d that you may not pull", n.hidden))
	}
	return strings.Join(parts, ", ")
}
