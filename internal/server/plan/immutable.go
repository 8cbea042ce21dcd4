package plan

import (
	"context"
	"errors"
	"reflect"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// compareImmutable finds the existing tags that become immutable, or mutable again.
func (c *comparison) compareImmutable(ctx context.Context) error {
	return c.eachRepository(ctx, func(repository string) error {
		if !c.immutableDiffers(repository) {
			return nil
		}
		tags, err := c.Images.TagList(ctx, repository)
		if errors.Is(err, images.ErrNameUnknown) {
			return nil
		}
		for _, tag := range tags {
			before, after := c.current.rules.ImmutableTag(repository, tag.Name), c.proposed.rules.ImmutableTag(repository, tag.Name)
			item := Item{Name: nameOf(repository, tag.Name, "")}
			switch {
			case before == nil && after != nil:
				c.add(Subject{Effect: Locks, Rule: after.Name, Unit: Tag}, repository, item)
			case before != nil && after == nil:
				c.add(Subject{Effect: Unlocks, Rule: before.Name, Unit: Tag}, repository, item)
			}
		}
		return err
	})
}

func (c *comparison) immutableDiffers(repository string) bool {
	applies := func(rule policy.Immutable) bool { return rule.Repositories.Match(repository) }
	return !reflect.DeepEqual(filter(c.current.rules.Immutable, applies), filter(c.proposed.rules.Immutable, applies))
}
