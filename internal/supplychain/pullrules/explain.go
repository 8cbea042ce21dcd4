package pullrules

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// PullVerdict says what the pull rules decide about one user's pull of an image.
type PullVerdict struct {
	// A block refuses the image, whatever the rules say.
	Blocked bool `json:"blocked,omitempty"`
	// The violations that have begun, or will begin within 14 days.
	Violations []Violation `json:"violations,omitempty"`
	// The rules that accept the image only because it has not been scanned.
	Unscanned []string `json:"unscanned,omitempty"`
	// The decision of each rule, in sentences for people.
	Explanation []string `json:"explanation"`
}

// Unchecked returns the verdict for a pull that needs no check whatever its image is, or else nil.
func Unchecked(rules *policy.Rules, p Pull) *PullVerdict {
	switch {
	case len(rules.PullRules(p.Repository)) == 0:
		return &PullVerdict{Explanation: []string{"No pull rule applies to this repository."}}
	case p.MayScan:
		return &PullVerdict{Explanation: []string{"Pull rules do not apply to users with the scan permission."}}
	}
	return nil
}

// pulledManifest ignores the tag if there is a digest, as a client does.
func pulledManifest(ctx context.Context, store *images.Store, image images.ImageRef) (*images.Manifest, error) {
	if image.Digest != "" {
		return store.Manifest(ctx, image.Repository, image.Digest)
	}
	return store.Tagged(ctx, image.Repository, image.Tag)
}

// ExplainBlock returns the verdict for an image that the store's Denylist refuses, or else nil.
func ExplainBlock(ctx context.Context, store *images.Store, image images.ImageRef, isCached bool) (*PullVerdict, error) {
	blocks := store.Denylist(ctx)
	if blocks.IsEmpty() {
		return nil, nil
	}
	place := denylist.Place{Repository: image.Repository, IsCached: isCached}
	if image.Digest == "" {
		place.Tag = image.Tag
	}
	e := blocks.OfName(place, image.Digest)
	if m, err := pulledManifest(ctx, store, image); err == nil { // Explain reports the error.
		e, err = store.Judge(blocks).OfManifest(ctx, place, m)
		if err != nil {
			return nil, err
		}
	}
	if e == nil {
		return nil, nil
	}
	return Blocked(e.Refusal()), nil
}

// Blocked returns the verdict for a block's refusal.
func Blocked(refusal error) *PullVerdict {
	return &PullVerdict{Blocked: true, Explanation: []string{fmt.Sprintf("Every client is refused, because %v.", refusal)}}
}

// Explain checks a pull of a stored image, which image names instead of p.Tag and p.Manifest.
// Unlike Check, it also describes the rules that accept the pull, and fails if the storage does.
func (c *Checker) Explain(ctx context.Context, p Pull, image images.ImageRef) (_ *PullVerdict, err error) {
	config := c.config.Load().rules
	if verdict := Unchecked(config, p); verdict != nil {
		return verdict, nil
	}
	if image.Digest == "" {
		p.Tag = image.Tag
	}
	p.Manifest, err = pulledManifest(ctx, c.images, image)
	if err != nil {
		return nil, err
	}
	p.Within = Notice
	violations := c.Predict(ctx, p)
	if i := slices.IndexFunc(violations, func(v Violation) bool { return v.Err != nil }); i >= 0 {
		return nil, violations[i].Err
	}
	unscanned, err := c.AcceptedUnscanned(ctx, p)
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, rule := range config.PullRules(p.Repository) {
		switch {
		case config.Exempts(rule, p.User):
			lines = append(lines, fmt.Sprintf("The pull rule %q exempts this user.", rule.Name))
		case slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == rule.Name }):
		case slices.Contains(unscanned, rule.Name):
			lines = append(lines, fmt.Sprintf(`The pull rule %q accepts this image only because it has no scan result in this registry. Run "scan".`, rule.Name))
		default:
			lines = append(lines, fmt.Sprintf("The pull rule %q accepts this image.", rule.Name))
		}
	}
	for _, v := range violations {
		lines = append(lines, v.describe())
	}
	return &PullVerdict{Violations: violations, Unscanned: unscanned, Explanation: lines}, nil
}

var statusVerbs = map[Status]string{Refused: "refuses", Undecided: "cannot yet accept", Upcoming: "will refuse", Reported: "only reports, but would refuse"}

func (v Violation) describe() string {
	from := ""
	if !v.From.IsZero() {
		from = " from " + v.From.Format(time.DateOnly)
	}
	text := fmt.Sprintf("The pull rule %q %s this image%s: %s.", v.Rule, statusVerbs[v.Status], from, v.Reason)
	if v.ByPlatform {
		text += " Its other platforms can still be pulled."
	}
	if v.AsksUpstream {
		text += " A pull asks upstream for a signature, and may then succeed."
	}
	if v.HasApprovers {
		text += ` The rule's approvers can run "exception add".`
	}
	return text
}
