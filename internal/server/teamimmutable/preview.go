package teamimmutable

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// maxListed limits each list of tags in a Preview.
const maxListed = 1000

// Tag is a tag that a rule covers.
type Tag struct {
	Repository, Name string
	// Retention names a retention rule that can then no longer delete the tag, or is "".
	Retention string
}

// Preview holds the existing tags that a rule would cover. The lists are limited, but the counts
// are not.
type Preview struct {
	// Spared holds the tags that have a Retention rule. Others holds the rest.
	Spared, Others     []Tag
	Count, SparedCount int // Count includes SparedCount
	// Followed holds the repositories that the rule matches, but skips until a promotion.
	Followed []string
}

// NewPreview evaluates a rule, and changes nothing. It fails where Add would.
func NewPreview(ctx context.Context, s *images.Store, t *policy.Team, selection policy.Selection) (*Preview, error) {
	if _, err := check(ctx, s, t, selection); err != nil {
		return nil, err
	}
	repositories, _, err := s.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return nil, err
	}
	p := new(Preview)
	rule := selection.Immutable(t.Namespace)
	for _, repository := range repositories {
		if !rule.Repositories.Match(repository) {
			continue
		}
		if err := p.addRepository(ctx, s, &rule, repository); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (p *Preview) addRepository(ctx context.Context, s *images.Store, rule *policy.Immutable, repository string) error {
	owner, err := s.Owner(ctx, repository)
	if err != nil {
		return err
	}
	if owner.Followed() {
		p.Followed = append(p.Followed, repository)
		return nil
	}
	tags, err := s.TagList(ctx, repository)
	if err != nil && !errors.Is(err, images.ErrNameUnknown) {
		return err
	}
	retention := s.Rules().Retained(repository)
	if s.Rules().TeamRetention {
		retention = append(retention, teamretention.StoredFor(ctx, s.Records(), repository)...)
	}
	for _, tag := range tags {
		if !rule.Covers(repository, tag.Name) {
			continue
		}
		covered := Tag{Repository: repository, Name: tag.Name}
		i := slices.IndexFunc(retention, func(r *policy.Retention) bool { return r.AppliesTo(tag.Name) })
		if i >= 0 && images.AttachedTo(tag.Name) == "" && !s.Immutable(repository, tag.Name) {
			covered.Retention = retention[i].Name
		}
		p.add(covered)
	}
	return nil
}

func (p *Preview) add(tag Tag) {
	p.Count++
	list := &p.Others
	if tag.Retention != "" {
		p.SparedCount++
		list = &p.Spared
	}
	if len(*list) < maxListed {
		*list = append(*list, tag)
	}
}
