package web

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// The page copies a batch of images, one in each request. The batch travels in a hidden field, so
// nothing is stored. A viewer who edits it gains nothing, because each request is checked in full.

const (
	maxBatch = 50
	// maxOutcome limits a text about one image, in characters, so that a batch fits into a body.
	maxOutcome = 400
	// maxChecks limits how often the script repeats a waiting copy, so that a forgotten page does
	// not move a tag hours later.
	maxChecks = 120
)

// copyBatch holds the images that a viewer has selected for copying.
type copyBatch struct {
	Repository string          `json:"-"`
	To         images.ImageRef `json:"-"`
	Images     []batchImage    // oldest first
	Checked    bool            // the viewer has seen the effects, and Replaces is set in each image
	Done       int             // the number of finished images
	Checks     int             // how often the next image was found waiting
	Notes      []string        // those of ops.Copied, for all images

	Suggestions []copySuggestion `json:"-"`
	Effects     copyEffects      `json:"-"`
	Refusal     string           `json:"-"` // why the batch cannot begin or continue
}

// batchImage is an image of a copyBatch, with the outcome of its copy.
type batchImage struct {
	Tag    string
	Digest digest.Digest
	// Replaces is the other image that the destination's tag has. The viewer confirms its move.
	Replaces digest.Digest `json:",omitempty"`
	// TagChanged is the version of the destination's tag that the viewer has confirmed.
	TagChanged time.Time  `json:",omitzero"`
	Status     copyStatus `json:",omitempty"`
	Contents   string     `json:",omitempty"` // "" unless the destination has the image
	// Unchanged means that the destination had everything already.
	Unchanged bool   `json:",omitempty"`
	Problem   string `json:",omitempty"` // why the copy is not finished, or its warnings
}

// copyStatus is the label of an image in the result. It is "" before the first attempt.
type copyStatus string

const (
	copyDone      copyStatus = "copied"
	copyUnchanged copyStatus = "already there"
	copyNotServed copyStatus = "not served" // the tag is set, but a pull rule blocks it
	copyWaiting   copyStatus = "waiting"    // the pull rules cannot decide yet
	copyRefused   copyStatus = "refused"    // the pull rules hold the tag back
	copySkipped   copyStatus = "skipped"
	copyFailed    copyStatus = "failed"
)

// Name identifies the image within its batch.
func (i batchImage) Name() string { return cmp.Or(i.Tag, string(i.Digest)) }

// State returns the value of the hidden field.
func (b *copyBatch) State() (string, error) {
	encoded, err := json.Marshal(b)
	return string(encoded), err
}

// Copied returns the number of images that were copied.
func (b *copyBatch) Copied() (n int) {
	for _, image := range b.Images {
		if image.Contents != "" && !image.Unchanged {
			n++
		}
	}
	return n
}

// Held returns the next image if the pull rules hold its tag back, or nil. The later images wait
// for it, so that the tags keep their order.
func (b *copyBatch) Held() *batchImage {
	if b.Done == len(b.Images) {
		return nil
	}
	if next := &b.Images[b.Done]; next.Status == copyWaiting || next.Status == copyRefused {
		return next
	}
	return nil
}

// ChecksAgain reports whether the script repeats the copy of the held image.
func (b *copyBatch) ChecksAgain() bool { return b.Held().Status == copyWaiting && b.Checks < maxChecks }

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
	return &route.Page{Title: title, Section: "repositories", Template: template, View: b, IsReloadable: true}
}

// refuse shows an error for which there is no form, with the results so far and a way back. A
// viewer who must sign in gets the usual page.
func (b *copyBatch) refuse(r *route.Request, err error) (*route.Page, error) {
	problem := r.Explain(err)
	if r.WantsJSON() || problem.Status == http.StatusUnauthorized {
		return nil, err
	}
	b.Refusal = problem.Message
	page := b.page("Copy from "+b.Repository, "copy_result.html")
	page.Status = problem.Status
	return page, nil
}

// failForm returns an error for the form to show, unless the form is gone with its source.
func (b *copyBatch) failForm(r *route.Request, err error) (*route.Page, error) {
	if r.WantsJSON() || r.Explain(err).Status != http.StatusNotFound {
		return nil, err
	}
	b.Images = nil
	return b.refuse(r, route.NotFound("The source was deleted after you opened the form."))
}

func (b *copyBatch) request(image batchImage) copier.Request {
	return copier.Request{
		Source:      images.ImageRef{Repository: b.Repository, Tag: image.Tag, Digest: image.Digest},
		Destination: images.ImageRef{Repository: b.To.Repository, Tag: cmp.Or(b.To.Tag, image.Tag)},
		Replaces:    &image.Replaces,
		TagChanged:  &image.TagChanged,
	}
}

// continueBatch copies the next image, unless the viewer must first confirm the effects.
func (h *Handler) continueBatch(r *route.Request, request ops.CopyRequest) (*route.Page, error) {
	source, destination, err := h.checkCopy(r, request)
	b := &copyBatch{Repository: source.Repository, To: destination}
	isValid := json.Unmarshal([]byte(*request.Batch), b) == nil && b.check() == nil && !request.DryRun
	switch {
	case err != nil && isValid && b.Checked:
		return b.refuse(r, err)
	case err != nil:
		return nil, err
	case !isValid:
		return nil, errInvalidBatch
	}
	hasForm := !b.Checked
	if hasForm {
		if err := h.beginBatch(r, b, request.Selected); err != nil {
			return b.failForm(r, err)
		}
		if b.Effects.needConfirmation() {
			page := b.page("Confirm the copy to "+b.To.Repository, "copy_confirm.html")
			page.IsQuestion = true
			return page, nil
		}
	}
	err = h.copyNext(r, b, *cmp.Or(request.Choice, new("")))
	if err != nil && hasForm && len(b.Images) == 1 {
		return b.failForm(r, err)
	}
	if b.Done == len(b.Images) {
		return h.finishBatch(r, b), nil
	}
	return b.page("Copy to "+b.To.Repository, "copy_result.html"), nil
}

// finishBatch redirects to the destination, or to the source if no image is there.
func (h *Handler) finishBatch(r *route.Request, b *copyBatch) *route.Page {
	repository, done := b.Repository, doneMessage
	var details []string
	for _, image := range b.Images {
		if image.Contents != "" {
			repository = b.To.Repository
		}
		if image.Status != copyDone && image.Status != copyUnchanged {
			done = doneFailure
		}
		if image.Status != copyDone || image.Problem != "" {
			details = append(details, image.outcome(b.To.Tag))
		}
	}
	text := withWarnings(b.summary(), append(details, b.Notes...))
	return h.redirect(r.Context(), link("repository/", repository), url.Values{"done": {done}, "text": {text}})
}

func (b *copyBatch) summary() string {
	switch copied, total := b.Copied(), len(b.Images); {
	case copied == 0:
		return "Nothing was copied to " + b.To.Repository
	case copied < total:
		return fmt.Sprintf("Copied %d of %d tags to %s", copied, total, b.To.Repository)
	case total > 1:
		return fmt.Sprintf("Copied %d tags to %s", total, b.To.Repository)
	}
	return "Copied to " + b.To.Repository + ": " + b.Images[0].Contents
}

// outcome describes the image's result. tag is the destination's tag, if it differs.
func (i batchImage) outcome(tag string) string {
	text := cmp.Or(tag, i.Tag, display.Short(i.Digest)) + ": " + string(i.Status)
	if i.Problem != "" {
		text += " (" + strings.TrimSuffix(i.Problem, ".") + ")"
	}
	return text
}

// copyNext attempts the next image, and records the outcome in the batch, even if it is an error.
func (h *Handler) copyNext(r *route.Request, b *copyBatch, choice string) error {
	image := &b.Images[b.Done]
	if choice == "skip" {
		image.Status = copySkipped
		b.advance()
		return nil
	}
	request := b.request(*image)
	request.IfAccepted = image.Replaces != "" && choice != "move"
	copied, err := h.copyImage(r, request)
	problem := strings.Join(copied.Warnings(), "; ")
	switch {
	case errors.Is(err, copier.ErrNotAccepted):
		image.Status = copyRefused
		problem = r.Explain(err).Message
	case err != nil:
		image.Status = copyFailed
		problem = r.Explain(err).Message
	case copied.Waiting != "":
		image.Status = copyWaiting
		problem = copied.Waiting
		b.Checks++
	case copied.Refused != "":
		image.Status = copyNotServed
		image.Contents = copied.Contents()
	case copied.Unchanged:
		image.Status = copyUnchanged
		image.Contents = copied.Contents()
	default:
		image.Status = copyDone
		image.Contents = copied.Contents()
	}
	image.Unchanged = copied.Unchanged
	image.Problem = fmt.Sprintf("%.*s", maxOutcome, problem)
	b.Notes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(b.Notes, copied.Notes))))
	if b.Held() == nil {
		b.advance()
	}
	return err
}

func (b *copyBatch) advance() {
	b.Done++
	b.Checks = 0
}
