package blockadmin

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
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
	// For a block of layers, the blobs that it refuses.
	Layers []Layer `json:"layers,omitempty"`
	// For a block of layers, the number of repositories with a covered image.
	Repositories int `json:"repositories,omitempty"`
	// The environments that run a covered image.
	Environments []string `json:"environments,omitempty"`
	Concerns     []string `json:"concerns,omitempty"` // the warnings that need consent
	Warnings     []string `json:"warnings,omitempty"`
	Problems     []string `json:"problems,omitempty"` // why some copies or descendants may stay unblocked
	Blocked      []Entry  `json:"blocked,omitempty"`  // the stored entries; absent in a preview

	named              images.ImageRef
	blocks             []denylist.Entry // of the image, and then of its descendants
	refusesLaterBuilds bool
	search             string         // the denylist.SearchID of PlanFile, or ""
	gaps               []denylist.Gap // of that search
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

// Repository returns the repository in which the user has named the image, or "".
func (p *Plan) Repository() string { return p.named.Repository }

// RefusesLaterBuilds reports whether the block also covers the descendants that are not stored yet.
func (p *Plan) RefusesLaterBuilds() bool { return p.refusesLaterBuilds }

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
	return o.Apply(ctx, p, request.Reason, request.Yes)
}

// Apply adds the block that Plan or PlanFile has returned. yes accepts its Concerns.
func (o Operator) Apply(ctx context.Context, p *Plan, reason string, yes bool) (*Plan, error) {
	if len(p.Concerns) > 0 && !yes {
		return nil, imageadmin.Error{Kind: imageadmin.Refused, Err: fmt.Errorf("nothing was blocked, because the block needs consent: %s", strings.Join(p.Concerns, "; "))}
	}
	for _, b := range p.blocks {
		b.Reason = reason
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
