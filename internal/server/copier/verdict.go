package copier

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// ErrNotAccepted is wrapped by the error for a copy whose verdict is a refusal, if the request has
// the condition IfAccepted.
var ErrNotAccepted = errors.New("the destination does not accept the image")

// EnforcedRules returns the names of the pull rules that are enforced in a repository.
func (c *Copier) EnforcedRules(repository string) (names []string) {
	for _, rule := range c.Images.Rules().PullRules(repository) {
		if rule.Enforce {
			names = append(names, rule.Name)
		}
	}
	return names
}

// verdict returns the copy's most severe violation of a pull rule, or zero. It fails with
// images.ErrManifestUnknown if the destination has a rule, but lacks the image.
func (p *plan) verdict(ctx context.Context) (pullrules.Violation, error) {
	if len(p.result.PullRules) == 0 {
		return pullrules.Violation{}, nil
	}
	to := p.Destination
	m, err := p.store.Manifest(ctx, to.Repository, p.result.Digest)
	if err != nil {
		return pullrules.Violation{}, err
	}
	pull := pullrules.Pull{Repository: to.Repository, Tag: to.Tag, Manifest: m, Within: pullrules.Notice}
	for _, rule := range p.store.Rules().PullRules(to.Repository) {
		pull.Within = max(pull.Within, rule.Grace)
	}
	if violations := p.rules.Check(ctx, pull); len(violations) > 0 {
		return violations[0], nil
	}
	return pullrules.Violation{}, nil
}

// isStillWaiting reports whether an earlier request has copied the image, whose verdict is still
// open. It sends no request to the API, so a repetition causes no event.
func (p *plan) isStillWaiting(ctx context.Context) (bool, error) {
	if !p.IfAccepted || p.DryRun || p.Source.Digest == "" {
		return false, nil
	}
	v, err := p.verdict(ctx)
	if errors.Is(err, images.ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if v.Status != pullrules.Undecided {
		return false, nil
	}
	// A tag that cannot move is not worth the wait.
	if _, err := p.checkRequestedTag(ctx); err != nil {
		return false, err
	}
	p.report(v)
	return true, nil
}

// judge adds the verdict to the result. Under IfAccepted, it fails if the verdict is a refusal.
func (p *plan) judge(ctx context.Context) error {
	v, err := p.verdict(ctx)
	if err != nil {
		return err
	}
	if p.IfAccepted && v.Status == pullrules.Refused {
		message := fmt.Sprintf("%s is unchanged, because the pull rule %q refuses the copy: %s", p.Destination, v.Rule, v.Reason)
		return &Error{Status: http.StatusForbidden, Message: message, cause: ErrNotAccepted}
	}
	p.report(v)
	return nil
}

// warnOfUncheckedSeverity adds a note for each enforced rule that accepts the copy only because the
// registry has never been scanned.
func (p *plan) warnOfUncheckedSeverity(ctx context.Context) error {
	if len(p.result.PullRules) == 0 {
		return nil
	}
	began, err := scans.New(p.store).Began(ctx)
	if err != nil {
		return err
	}
	if !began.IsZero() {
		return nil
	}
	rules, err := p.rules.AcceptedUnscanned(ctx, pullrules.Pull{Repository: p.Destination.Repository, Tag: p.Destination.Tag, Manifest: p.root})
	for _, rule := range rules {
		if slices.Contains(p.result.PullRules, rule) {
			p.note(fmt.Sprintf(`the pull rule %q has checked no severity, because this registry has never been scanned; run "scan", or set requirescan in the rule`, rule))
		}
	}
	return err
}

func (p *plan) report(v pullrules.Violation) {
	switch {
	case v.Refuses() && p.IfAccepted:
		p.result.Waiting = fmt.Sprintf("the pull rule %q cannot accept the copy yet: %s", v.Rule, v.Reason)
	case v.Refuses():
		p.result.Refused = fmt.Sprintf("the pull rule %q does not serve the copy: %s", v.Rule, v.Reason)
	case v.Status == pullrules.Upcoming:
		p.result.Upcoming = fmt.Sprintf("the pull rule %q will refuse the copy from %s: %s", v.Rule, v.From.Format(time.DateOnly), v.Reason)
	}
}
