package plan

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// compareQuotas finds the repositories and prefixes that become full, or get room again.
func (c *comparison) compareQuotas(ctx context.Context) error {
	if reflect.DeepEqual(c.current.rules.Quotas, c.proposed.rules.Quotas) {
		return nil
	}
	return c.Images.WithScratch(func(scratch *images.Store) error {
		scratch.SetRules(c.proposed.rules)
		compared := make(map[string]bool)
		return c.eachRepository(ctx, func(repository string) error {
			before, after := c.current.rules.Scopes(repository), c.proposed.rules.Scopes(repository)
			for _, scope := range slices.Concat(before, after) {
				if compared[scope.String()] {
					continue
				}
				compared[scope.String()] = true
				if err := c.compareScope(ctx, scratch, repository, scopeIn(before, scope), scopeIn(after, scope)); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// scopeIn returns a scope with the quotas that it has in list, which may be none.
func scopeIn(list []policy.Scope, scope policy.Scope) *policy.Scope {
	if i := slices.IndexFunc(list, func(s policy.Scope) bool { return s.String() == scope.String() }); i >= 0 {
		return &list[i]
	}
	scope.Quotas = nil
	return &scope
}

// compareScope compares the quotas of a scope. repository is one of the scope's repositories.
func (c *comparison) compareScope(ctx context.Context, scratch *images.Store, repository string, before, after *policy.Scope) error {
	if reflect.DeepEqual(before, after) {
		return nil
	}
	// The registry keeps count of its current scopes. A new scope is counted as after a reload.
	counter := c.Images
	if len(before.Quotas) == 0 {
		counter = scratch
	}
	bytes, tags, err := usage.New(counter).QuotaUsed(ctx, before)
	if err != nil {
		return err
	}
	was, is := fullness(before, bytes, tags), fullness(after, bytes, tags)
	subject := Subject{Unit: Repository}
	if before.Prefix {
		subject.Unit = Prefix
	}
	if slices.ContainsFunc(slices.Concat(before.Quotas, after.Quotas), func(q *policy.Quota) bool { return q.Prefix == before.Name }) {
		repository = "" // A prefix that a rule spells out reveals no repository.
	}
	item := Item{Name: before.String()}
	switch {
	case is.bytes != nil && was.bytes == nil:
		subject.Effect, subject.Rule = Fills, is.bytes.Name
		item.Reason = excess(bytes > is.bytes.Bytes, humanize.IBytes(uint64(bytes-is.bytes.Bytes)), humanize.IBytes(uint64(is.bytes.Bytes)))
	case is.tags != nil && was.tags == nil:
		subject.Effect, subject.Rule = Fills, is.tags.Name
		item.Reason = excess(tags > is.tags.Tags, english.Plural(int(tags-is.tags.Tags), "tag", ""), english.Plural(int(is.tags.Tags), "tag", ""))
	case was.bytes != nil && is == full{}:
		subject.Effect, subject.Rule = Frees, was.bytes.Name
	case was.tags != nil && is == full{}:
		subject.Effect, subject.Rule = Frees, was.tags.Name
	default:
		return nil
	}
	c.add(subject, repository, item)
	return nil
}

// full holds the quotas that refuse one more byte, and one more tag. Each may be nil.
type full struct{ bytes, tags *policy.Quota }

func fullness(scope *policy.Scope, bytes, tags int64) full {
	return full{scope.Exceeded(bytes+1, 0), scope.Exceeded(0, tags+1)}
}

func excess(isOver bool, amount, limit string) string {
	if isOver {
		return fmt.Sprintf("it is already %s over the limit of %s", amount, limit)
	}
	return "it has already reached the limit of " + limit
}
