package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// This file has the routes through which approvers add and withdraw exceptions to pull rules.

func (h *Handler) addExceptionRoutes() {
	h.router.Page(ops.Exceptions.Pattern(), h.listExceptions)
	route.Handle(h.router, ops.AddException, h.addException)
	route.Handle(h.router, ops.WithdrawException, h.withdrawException)
}

var errNoPullRules = route.NotFound("This registry has no pull rules. The setting policy.pull adds them.")

// mayEnd reports whether the viewer has the permission to withdraw an exception. Administrators
// have it too, because a rule can lose its approvers.
func (h *Handler) mayEnd(v *access.Viewer, e exceptions.Exception) bool {
	return v.Admin || v.MayApprove(h.opt.PullRules.Rule(e.Rule), e.Repository)
}

func (h *Handler) maySee(v *access.Viewer, e exceptions.Exception) bool {
	return h.mayEnd(v, e) || e.Repository != exceptions.AllRepositories && v.MayPull(e.Repository)
}

// checkExceptionsRequest refuses a request to one of this file's routes that needs a login first.
func (h *Handler) checkExceptionsRequest(r *route.Request) error {
	switch {
	case h.opt.PullRules == nil:
		return errNoPullRules
	case r.Viewer.IsVisitor():
		return route.NewProblem(http.StatusUnauthorized, "Sign in to see or change exceptions.")
	}
	return nil
}

func (h *Handler) listExceptions(r *route.Request) (*route.Page, error) {
	if err := h.checkExceptionsRequest(r); err != nil {
		return nil, err
	}
	stored, err := exceptions.Read(r.Context(), h.opt.Exceptions)
	if err != nil {
		return nil, err
	}
	v := &exceptions.ExceptionList{Exceptions: []exceptions.Listed{}}
	for _, e := range stored.Current(h.opt.Now()) {
		if h.maySee(r.Viewer, e) {
			mayWithdraw := !r.Viewer.ReadOnly && h.mayEnd(r.Viewer, e)
			v.Exceptions = append(v.Exceptions, exceptions.Listed{Exception: e, Ignored: h.opt.PullRules.WhyIgnored(stored, e), MayWithdraw: mayWithdraw})
		}
	}
	slices.SortStableFunc(v.Exceptions, func(a, b exceptions.Listed) int { return a.Until.Compare(b.Until) })
	page := &exceptionsPage{ExceptionList: v, Images: make(map[string]*exceptedImage)}
	if !r.WantsJSON() {
		for _, e := range v.Exceptions {
			page.Images[e.ID] = h.exceptedImage(r, e.Exception)
		}
	}
	return &route.Page{Title: "Exceptions", Section: "exceptions", Template: "exceptions.html", View: page}, nil
}

type exceptionsPage struct {
	*exceptions.ExceptionList
	Images map[string]*exceptedImage `json:"-"` // by the exception's ID
}

// exceptedImage is the link to the image that an exception tolerates.
type exceptedImage struct {
	Name string
	Path string // relative to /ui/
}

// exceptedImage returns nil unless the exception is for an image that the viewer may look for.
func (h *Handler) exceptedImage(r *route.Request, e exceptions.Exception) *exceptedImage {
	d := digest.Digest(e.Target)
	switch {
	case images.CheckDigest(d) != nil:
		return nil
	case e.Repository == exceptions.AllRepositories:
		return &exceptedImage{display.Short(d), "search?q=" + e.Target}
	case !r.Viewer.MayPull(e.Repository):
		return nil
	}
	name := e.Repository
	// The list must stay available for withdrawals, so a failure only costs the tag.
	if found, err := h.opt.Images.TagsOf(r.Context(), e.Repository, 1, d); err == nil && len(found[d].Names) > 0 {
		name += ":" + found[d].Names[0]
	}
	return &exceptedImage{name + "@" + display.Short(d), imagePath(e.Repository, "", d)}
}

// withOverlaps adds to a confirmation the exceptions that have the same effect as e.
func (h *Handler) withOverlaps(r *route.Request, message string, e exceptions.Exception) string {
	stored, err := exceptions.Read(r.Context(), h.opt.Exceptions)
	if err != nil {
		return message + "." // The change has succeeded anyway.
	}
	var warnings []string
	for _, other := range stored.Current(h.opt.Now()) {
		if other.Overlaps(&e) && h.maySee(r.Viewer, other) && h.opt.PullRules.WhyIgnored(stored, other) == "" {
			warnings = append(warnings, fmt.Sprintf("the exception %s has the same rule and target, and still applies", other.ID))
		}
	}
	return withWarnings(message, warnings)
}

func (h *Handler) addException(r *route.Request, request ops.AddExceptionRequest) (*route.Reply[*exceptions.Exception], error) {
	if err := h.checkExceptionsRequest(r); err != nil {
		return nil, err
	}
	trim := strings.TrimSpace
	e := exceptions.Exception{Rule: trim(request.Rule), Repository: trim(request.Repository), Target: trim(request.Target), Reason: trim(request.Reason), By: r.Viewer.Name}
	lifetime, ok := config.ParseDuration(trim(request.Expires))
	if !ok {
		return nil, route.InField("expires", route.BadRequest("The expiry must be a period such as 12h or 7d."))
	}
	if err := h.checkApproval(r, &e, lifetime); err != nil {
		h.denied(r, access.Record{Action: access.ActionExceptionAdd, Repository: e.Repository}, err)
		return nil, explainException(err)
	}
	e, err := exceptions.Approve(r.Context(), h.opt.Exceptions, e, lifetime)
	if err != nil {
		return nil, explainException(err)
	}
	h.exceptionChanged(r, access.ActionExceptionAdd, e)
	next := "exceptions"
	if repository, tag, d := inspect.SplitReference(trim(request.Image)); images.CheckRepository(repository) == nil && (images.CheckTag(tag) == nil || images.CheckDigest(d) == nil) {
		next = imagePath(repository, tag, d)
	}
	return confirm(h, r, next, h.withOverlaps(r, "The exception was added", e), &e), nil
}

// checkApproval returns an error unless the viewer may approve an exception that can have an
// effect.
func (h *Handler) checkApproval(r *route.Request, e *exceptions.Exception, lifetime time.Duration) error {
	if err := e.Check(lifetime); err != nil {
		// The form offers only valid choices for its other fields.
		return route.InField("reason", explainException(err))
	}
	rule := h.opt.PullRules.Rule(e.Rule)
	switch {
	case rule == nil:
		return route.NotFound(fmt.Sprintf("There is no pull rule %.100q. The refusal of a pull names its rule.", e.Rule))
	case !rule.HasApprovers():
		return route.NewProblem(http.StatusForbidden, fmt.Sprintf("The rule %q names no approvers, so its exceptions can only be added in the configuration file.", rule.Name))
	case !r.Viewer.MayApprove(rule, e.Repository):
		return route.NewProblem(http.StatusForbidden, fmt.Sprintf("Only the approvers of the rule %q can add an exception. "+
			"An approver's token must not be restricted to certain actions, or to fewer repositories than the exception covers.", rule.Name))
	case r.Viewer.WhyNoRelease != "":
		return route.NewProblem(http.StatusForbidden, r.Viewer.WhyNoRelease+".")
	case e.Repository != exceptions.AllRepositories && !rule.Repositories.Match(e.Repository):
		return route.BadRequest("The rule %q does not apply to %s.", rule.Name, e.Repository)
	}
	if err := config.CheckExceptionID(rule, e.Target); err != nil {
		return route.InField("target", route.BadRequest("The exception cannot be for %q; %v.", e.Target, err))
	}
	if e.Repository == exceptions.AllRepositories || !r.Viewer.MayPull(e.Repository) {
		return nil
	}
	return h.checkExists(r.Context(), e)
}

// checkExists catches a mistyped repository or digest, for which an exception would have no effect.
func (h *Handler) checkExists(ctx context.Context, e *exceptions.Exception) (err error) {
	if d := digest.Digest(e.Target); images.CheckDigest(d) == nil {
		_, err = h.opt.Images.Manifest(ctx, e.Repository, d)
	} else {
		_, err = h.opt.Images.TagList(ctx, e.Repository)
	}
	return err
}

// explainException converts the errors of package exceptions into messages for the viewer.
func explainException(err error) error {
	switch {
	case errors.Is(err, exceptions.ErrInvalid):
		return route.BadRequest("Nothing was stored: %v.", err)
	case errors.Is(err, exceptions.ErrFull), errors.Is(err, exceptions.ErrDamaged):
		return route.NewProblem(http.StatusConflict, fmt.Sprintf("Nothing was stored: %v.", err))
	}
	return err
}

func (h *Handler) withdrawException(r *route.Request, request ops.WithdrawExceptionRequest) (*route.Reply[*exceptions.Exception], error) {
	if err := h.checkExceptionsRequest(r); err != nil {
		return nil, err
	}
	stored, err := exceptions.Read(r.Context(), h.opt.Exceptions)
	if err != nil {
		return nil, err
	}
	e, err := stored.Find(request.ID, h.opt.Now())
	if err != nil || !h.maySee(r.Viewer, e) {
		return nil, route.NotFound(`No exception that you may see has this ID. Give an ID from "exception list", which omits expired and withdrawn exceptions.`)
	}
	var denied string
	switch {
	case !h.mayEnd(r.Viewer, e):
		denied = "Only the approvers of its rule and administrators can withdraw an exception."
	case h.opt.CachePage.Only && !r.Viewer.Users && r.Viewer.WhyNoRelease != "":
		denied = r.Viewer.WhyNoRelease + "."
	case r.Viewer.ReadOnly:
		denied = "This registry is read-only. To end its exceptions, remove the approvers from the rule."
	}
	if denied != "" {
		return nil, r.Deny(access.Record{Action: access.ActionExceptionWithdraw, Repository: e.Repository, Exception: &e}, denied)
	}
	if err := exceptions.Withdraw(r.Context(), h.opt.Exceptions, e.ID, e.Until); err != nil {
		return nil, err
	}
	h.exceptionChanged(r, access.ActionExceptionWithdraw, e)
	return confirm(h, r, "exceptions", h.withOverlaps(r, "The exception was withdrawn", e), &e), nil
}

func (h *Handler) exceptionChanged(r *route.Request, action string, e exceptions.Exception) {
	r.Audit(access.Record{Action: action, Repository: e.Repository, Exception: &e})
	h.reports.Forecast.Changed()
}

// Remedy tells the viewer of a violating image how to get an exception to one rule.
type Remedy struct {
	Rule      string
	Approvers []string // empty for an anonymous viewer
	// MayApprove is true if the viewer may approve an exception in the image's repository, and
	// MayApproveAll if the exception may also cover the rule's other repositories.
	MayApprove, MayApproveAll bool
	// Vulnerabilities lists the first few vulnerabilities that cause the violation.
	Vulnerabilities []string
	// IsExcepted is true if exceptions already tolerate the image, but will soon expire.
	IsExcepted bool
}

// remedies returns a Remedy for each violated rule that has approvers.
func (h *Handler) remedies(viewer *access.Viewer, repository string, violations []pullrules.Violation) (list []Remedy) {
	for _, rule := range h.pullRules(repository) {
		own := slices.DeleteFunc(slices.Clone(violations), func(v pullrules.Violation) bool { return v.Rule != rule.Name })
		if len(own) == 0 || !rule.HasApprovers() {
			continue
		}
		remedy := Remedy{
			Rule:          rule.Name,
			MayApprove:    viewer.WhyNoRelease == "" && viewer.MayApprove(rule, repository),
			MayApproveAll: viewer.MayApprove(rule, exceptions.AllRepositories),
			IsExcepted:    !slices.ContainsFunc(own, func(v pullrules.Violation) bool { return !v.Excepted }),
		}
		if !viewer.IsVisitor() {
			remedy.Approvers = rule.Approvers
		}
		for _, v := range own {
			remedy.Vulnerabilities = append(remedy.Vulnerabilities, v.VulnerabilityIDs()...)
		}
		list = append(list, remedy)
	}
	return list
}

// effectiveRules returns the pull rules with all of their exceptions.
func (h *Handler) effectiveRules(ctx context.Context) (*pullrules.Effective, error) {
	if h.opt.PullRules == nil {
		return new(pullrules.Effective), nil
	}
	return h.opt.PullRules.Effective(ctx)
}
