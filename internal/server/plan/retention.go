package plan

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// retentionBatch is the number of repositories in one dry run, which keeps its deletions in memory.
const retentionBatch = 50

// compareRetention compares what the next run of retention deletes or defers under each policy.
func (c *comparison) compareRetention(ctx context.Context) error {
	collector := gc.New(c.Images, gc.Options{})
	previews := []*gc.Preview{collector.PreviewRetention(c.current.rules), collector.PreviewRetention(c.proposed.rules)}
	for batch := range slices.Chunk(filter(c.repositories, c.retentionDiffers), retentionBatch) {
		var expired [2][]gc.Expired
		for i, preview := range previews {
			var err error
			expired[i], err = preview.Expired(ctx, batch)
			if errors.Is(err, store.ErrSkipped) {
				c.gap(unreadableRepositories)
			} else if err != nil {
				return err
			}
		}
		c.addExpired(expired[0], expired[1])
	}
	return nil
}

// retentionDiffers also considers the immutable rules, because retention spares immutable tags.
func (c *comparison) retentionDiffers(repository string) bool {
	before, after := c.current.rules.Retained(repository), c.proposed.rules.Retained(repository)
	switch {
	case !reflect.DeepEqual(before, after):
		return true
	case slices.ContainsFunc(after, (*policy.Retention).HasBudget):
		// Immutable images in other repositories use the same budget.
		return !reflect.DeepEqual(c.current.rules.Immutable, c.proposed.rules.Immutable)
	}
	return len(after) > 0 && c.immutableDiffers(repository)
}

// addExpired records the deletions that the proposal adds or brings forward, and those of the next
// run that it cancels or defers.
func (c *comparison) addExpired(current, proposed []gc.Expired) {
	for _, e := range soonerThan(proposed, current) {
		if e.IsDeferred() {
			c.addDeletion(WillDelete, e, fmt.Sprintf("after %s: %s", e.NotBefore.Format(time.RFC3339), e.Why))
		} else {
			c.addDeletion(Deletes, e, e.Why)
		}
	}
	for _, e := range soonerThan(current, proposed) {
		if !e.IsDeferred() {
			c.addDeletion(Keeps, e, "")
		}
	}
}

// soonerThan returns the deletions of list that other lacks, or has at a later time.
func soonerThan(list, other []gc.Expired) []gc.Expired {
	inOther := make(map[string]time.Time, len(other))
	for _, e := range other {
		inOther[nameOf(e.Repository, e.Tag, e.Digest)] = e.NotBefore
	}
	return filter(list, func(e gc.Expired) bool {
		notBefore, ok := inOther[nameOf(e.Repository, e.Tag, e.Digest)]
		return !ok || e.NotBefore.Before(notBefore)
	})
}

func (c *comparison) addDeletion(effect Effect, e gc.Expired, reason string) {
	s := Subject{Effect: effect, Rule: e.Rule, Unit: Tag}
	if e.Tag == "" {
		s.Unit = Manifest
	}
	c.add(s, e.Repository, Item{Name: nameOf(e.Repository, e.Tag, e.Digest), Digest: e.Digest, Reason: reason})
	for rule := range strings.SplitSeq(e.Rule, ", ") {
		c.shown[ruleID("retention", rule)] = true
	}
}

// noteTeamRetention says that a plan omits the rules of teams, and names the teams whose stopped
// rules the proposal lets resume.
func (c *comparison) noteTeamRetention(ctx context.Context) {
	if !c.current.rules.TeamRetention && !c.proposed.rules.TeamRetention {
		return
	}
	c.notChecked("the retention rules that teams have stored")
	stored, _ := teamretention.Stored(ctx, c.Images.Records()) // Unreadable rules delete nothing.
	var resuming []string
	for _, rules := range stored {
		appliesUnder := func(s side) bool { return s.rules.TeamRetention && s.rules.Access.IsActive(rules.Team) }
		if appliesUnder(c.proposed) && !appliesUnder(c.current) {
			resuming = append(resuming, rules.Team.Name)
		}
	}
	if len(resuming) > 0 {
		c.notChecked("the stopped retention rules of these teams, which this change lets resume at once: " + strings.Join(resuming, ", "))
	}
}
