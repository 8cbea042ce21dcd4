package web

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// The page copies a batch of images, one in each request. The batch travels in a hidden field, so
// nothing is stored. A viewer who edits it gains nothing, because each request is checked in full.

const (
	maxBatch = 50
	// maxOutcome limits a text about one image, in characters, so that a batch fits into a body.
	maxOutcome = 400
)

// CopySelection is the JSON of the page that asks for a destination.
type CopySelection struct {
	Sources []string `json:"sources"` // for ops.CopyRequest, oldest first
}

// copyBatch holds the images that a viewer has selected for copying.
type copyBatch struct {
	Repository string          `json:"-"`
	To         images.ImageRef `json:"-"`
	Images     []batchImage    // oldest first
	Checked    bool            // the viewer has seen the effects, and Replaces is set in each image
	Done       int             // the number of attempted images
	Effects    copyEffects     `json:"-"`
}

// copyEffects are the consequences of a batch that the viewer must confirm.
type copyEffects struct {
	Publishes bool
	Moves     bool     // a tag of the destination gets another image
	Freezes   []string // the new tags that will be immutable
}

// batchImage is an image of a copyBatch, with the outcome of its copy.
type batchImage struct {
	Tag    string
	Digest digest.Digest
	// Replaces is the other image that the destination's tag has. The viewer confirms its move.
	Replaces digest.Digest
	Contents string // "" unless the image was copied
	Problem  string // why the copy has failed, or its warnings
}

// State returns the value of the hidden field.
func (b *copyBatch) State() (string, error) {
	encoded, err := json.Marshal(b)
	return string(encoded), err
}

// Copied returns the number of images that were copied.
func (b *copyBatch) Copied() (n int) {
	for _, image := range b.Images {
		if image.Contents != "" {
			n++
		}
	}
	return n
}

// copyForm pins the selected tags to their images, and asks for the destination.
func (h *Handler) copyForm(r *route.Request) (*route.Page, error) {
	b := &copyBatch{Repository: r.Query("repository")}
	if err := h.checkSource(r, b.Repository); err != nil {
		return nil, err
	}
	selected := r.QueryLists("tag", "digest")
	for _, d := range selected["digest"] {
		b.Images = append(b.Images, batchImage{Digest: digest.Digest(d)})
	}
	// The checkbox of an image selects all of its tags.
	names := strings.Fields(strings.ReplaceAll(strings.Join(selected["tag"], " "), ",", " "))
	if n := len(names) + len(b.Images); n == 0 || n > maxBatch {
		return nil, route.BadRequest(`Select between 1 and %d tags. The command "elliptics-registry copy" copies a whole repository.`, maxBatch)
	}
	var tags []images.Tag
	for _, name := range names {
		name, shown, isPinned := strings.Cut(name, "@")
		t, err := h.opt.Images.Tag(r.Context(), b.Repository, name)
		if err != nil {
			return nil, err
		}
		if isPinned {
			t.Digest = digest.Digest(shown)
		}
		tags = append(tags, t)
	}
	slices.SortStableFunc(tags, func(x, y images.Tag) int { return x.Set.Compare(y.Set) })
	for _, t := range tags {
		b.Images = append(b.Images, batchImage{Tag: t.Name, Digest: t.Digest})
	}
	if err := b.check(); err != nil {
		return nil, err
	}
	if r.WantsJSON() {
		var v CopySelection
		for _, image := range b.Images {
			v.Sources = append(v.Sources, images.Name(b.Repository, image.Tag, image.Digest))
		}
		return &route.Page{Template: route.JSONOnly, View: v}, nil
	}
	page := b.page("Copy from "+b.Repository, "copy.html")
	page.Path = "copy?" + r.URL.RawQuery
	return page, nil
}

// check fails if a viewer has edited the batch into an invalid one.
func (b *copyBatch) check() error {
	isInvalid := func(image batchImage) bool {
		return image.Digest.Validate() != nil || (image.Tag != "" && images.CheckTag(image.Tag) != nil)
	}
	if b.Done < 0 || b.Done >= len(b.Images) || len(b.Images) > maxBatch || slices.ContainsFunc(b.Images, isInvalid) {
		return errInvalidBatch
	}
	return nil
}

var errInvalidBatch = route.BadRequest("This selection of images is invalid. Select them again.")

func (b *copyBatch) page(title, template string) *route.Page {
	return &route.Page{Title: title, Section: "repositories", Template: template, View: b}
}

// continueBatch copies the next image, unless the viewer must first confirm the effects.
func (h *Handler) continueBatch(r *route.Request, request ops.CopyRequest) (*route.Page, error) {
	source, destination, err := h.checkCopy(r, request)
	if err != nil {
		return nil, err
	}
	b := &copyBatch{To: destination}
	if json.Unmarshal([]byte(*request.Batch), b) != nil || b.check() != nil || request.DryRun {
		return nil, errInvalidBatch
	}
	b.Repository = source.Repository
	switch {
	case b.To.Tag == "" && b.To.Repository == b.Repository:
		return nil, errCopyToSource
	case b.To.Tag != "" && len(b.Images) > 1:
		return nil, route.InField("destination", route.BadRequest("Name a repository without a tag, because several images keep their own tags."))
	}
	if !b.Checked {
		if err := h.findEffects(r, b); err != nil {
			return nil, err
		}
		if b.Effects.Publishes || b.Effects.Moves || len(b.Effects.Freezes) > 0 {
			return b.page("Confirm the copy to "+b.To.Repository, "copy_confirm.html"), nil
		}
	}
	image := &b.Images[b.Done]
	copied, err := h.copyImage(r, copier.Request{
		Source: images.ImageRef{Repository: b.Repository, Tag: image.Tag, Digest: image.Digest}, Destination: b.To, Replaces: &image.Replaces,
	})
	switch {
	case err == nil:
		image.Contents = copied.Contents()
		image.Problem = strings.Join(copied.Warnings(), "; ")
	case len(b.Images) == 1:
		return nil, err
	default:
		image.Problem = r.Explain(err).Message
	}
	image.Problem = fmt.Sprintf("%.*s", maxOutcome, image.Problem)
	b.Done++
	return b.page("Copy to "+b.To.Repository, "copy_result.html"), nil
}

// findEffects sets b.Effects, and notes which tags of the destination the batch would move.
func (h *Handler) findEffects(r *route.Request, b *copyBatch) error {
	b.Checked = true
	b.Effects.Publishes = h.wouldPublish(r.Viewer, b.Repository, b.To.Repository)
	for i, image := range b.Images {
		tag := cmp.Or(b.To.Tag, image.Tag)
		if tag == "" {
			continue
		}
		isImmutable := h.opt.Images.Immutable(b.To.Repository, tag)
		t, err := h.opt.Images.Tag(r.Context(), b.To.Repository, tag)
		switch {
		case errors.Is(err, images.ErrTagUnknown):
			if isImmutable {
				b.Effects.Freezes = append(b.Effects.Freezes, tag)
			}
		case err != nil:
			return err
		case t.Digest != image.Digest && !isImmutable: // The copy to an immutable tag fails instead.
			b.Images[i].Replaces = t.Digest
			b.Effects.Moves = true
		}
	}
	return nil
}
