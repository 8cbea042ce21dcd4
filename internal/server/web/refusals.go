package web

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// Refusals describes the images that were pulled in the last 30 days, and violate a pull rule now
// or within 14 days.
//
// It is the page with the recently pulled images that violate a pull rule, or soon will.
type Refusals struct {
	Images  []RefusedImage  `json:"images"`
	Read    time.Time       `json:"read,omitzero"` // when the images were checked
	Notices display.Notices `json:"notices,omitempty"`
	Reading bool            `json:"-"` // a refresh is in progress
}

// RefusedImage describes an image with its violations, the most severe first.
//
// It is one image on the Refusals page, which lists the images that violate a pull rule.
type RefusedImage struct {
	pullrules.Image
	Environments []string `json:"environments,omitempty"` // the environments in which the image runs
}

// RulesChanged invalidates every cached report that depends on the policy or on the trusted keys.
func (h *Handler) RulesChanged() { h.reports.RulesChanged() }

func (h *Handler) hasPullRules() bool { return h.opt.PullRules != nil && h.opt.PullRules.HasRules() }

// pullRules returns the rules for a repository.
func (h *Handler) pullRules(repository string) []*policy.PullRule {
	if h.opt.PullRules == nil {
		return nil
	}
	return h.opt.PullRules.Rules(repository)
}

func (h *Handler) refusals(r *route.Request) (*route.Page, error) {
	if !h.hasPullRules() {
		return nil, errNoPullRules
	}
	if r.WantsRefresh() {
		h.reports.Forecast.Refresh()
		if !r.WantsJSON() { // Redirect, so that reloading the page does not start another refresh.
			return &route.Page{Redirect: "refusals"}, nil
		}
	}
	h.reports.Forecast.Renew()
	now := h.reports.Forecast.Get(r.Context(), maxWait(r, listWait))
	if now.Err != nil && now.At.IsZero() {
		return nil, now.Err
	}
	v := &Refusals{Images: []RefusedImage{}, Read: now.At, Reading: now.Old || now.At.IsZero()}
	a, err := h.newAssessor(r.Context(), r.Viewer)
	if err != nil {
		return nil, err
	}
	a.noteHiddenRunning(&v.Notices)
	for _, image := range now.Value.Images {
		if !r.Viewer.MayPull(image.Repository) {
			continue
		}
		environments, err := a.runningIn(r.Context(), image.Repository)
		if err != nil {
			return nil, err
		}
		v.Images = append(v.Images, RefusedImage{image, environments[image.Digest]})
	}
	if !r.WantsJSON() {
		v.Images = display.FirstRows(v.Images, maxRows, "images", &v.Notices)
	}
	switch {
	case now.At.IsZero() && r.WantsJSON():
		// The list has not been computed yet. Return an error, because a script would take an empty
		// list to mean that no image is refused.
		return nil, route.ErrBusy
	case now.Err != nil:
		v.Notices.Add("The list could not be refreshed, so it may be out of date.")
	case now.Value.Truncated:
		v.Notices.Add("The list may be incomplete, because too many images violate the rules.")
	}
	return &route.Page{Title: "Refused pulls", Section: "refusals", Template: "refusals.html", View: v}, nil
}

// violations returns the pull rules that an image violates for a client that is not exempt.
func (h *Handler) violations(ctx context.Context, image imageRef) ([]pullrules.Violation, error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	m, err := h.opt.Images.Manifest(ctx, image.repository, image.digest)
	if err != nil {
		return nil, err
	}
	list := h.opt.PullRules.Predict(ctx, pullrules.Pull{Repository: image.repository, Tag: image.tag, Manifest: m, Within: pullrules.Notice})
	for _, v := range list {
		h.inspector.LogStorageFailure(v.Err, image.repository, image.digest)
	}
	return list, nil
}

// platformPasses reports whether clients can pull the selected platform of a refused index.
func (h *Handler) platformPasses(ctx context.Context, t *inspect.Target, index Assessment) (bool, error) {
	refusesIndex := func(v pullrules.Violation) bool { return v.Refuses() && !v.ByPlatform }
	isBlocked := index.Block != nil && !index.Block.Partial
	if isBlocked || !index.IsRefused() || slices.ContainsFunc(index.Violations, refusesIndex) || !t.ImageWasRead() {
		return false, nil
	}
	violations, err := h.violations(ctx, imageRef{repository: t.Repository, digest: t.Shown})
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(violations, pullrules.Violation.Refuses), nil
}

// Rule is a pull rule as it applies to one repository.
type Rule struct {
	*policy.PullRule
	// Tolerated lists the rule's unexpired exceptions that tolerate a vulnerability. Exceptions
	// that exempt a particular image are left out, because they could reveal an image in a
	// repository that the viewer may not see. Such an exception appears only on the page of its
	// image.
	Tolerated []policy.Exception
}

func (h *Handler) describeRules(ctx context.Context, repository string) (list []Rule, err error) {
	effective, err := h.effectiveRules(ctx)
	if err != nil {
		return nil, err
	}
	for _, rule := range effective.Rules(repository) {
		tolerated := slices.DeleteFunc(slices.Clone(rule.Exceptions), func(e policy.Exception) bool {
			return e.IsForImage() || !e.AppliesTo(repository) || !e.Until.After(h.opt.Now())
		})
		list = append(list, Rule{rule, tolerated})
	}
	return list, nil
}
