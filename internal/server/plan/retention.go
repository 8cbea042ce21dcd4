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

// compareRetention compares what retention deletes under each policy, in its next run and later.
func (c *comparison) compareRetention(ctx context.Context) error {
	collector := gc.New(c.Images, gc.Options{})
	previews := []*gc.Preview{collector.PreviewRetention(c.current.rules), collector.PreviewRetention(c.proposed.rules)}
	forecasts := []*gc.Forecast{collector.NewForecast(c.current.rules), collector.NewForecast(c.proposed.rules)}
	forecasts[0].OmitsSizes = true // Only its dates are compared.
	for batch := range slices.Chunk(filter(c.repositories, c.retentionDiffers), retentionBatch) {
		var expired [2][]gc.Expired
		var upcoming [2][]gc.Upcoming
		for i, preview := range previews {
			var err error
			expired[i], err = preview.Expired(ctx, batch)
			if err := c.tolerateSkips(err); err != nil {
				return err
			}
			err = forecasts[i].Run(ctx, batch, expired[i], func(u gc.Upcoming) { upcoming[i] = append(upcoming[i], u) })
			if err := c.tolerateSkips(err); err != nil {
				return err
			}
		}
		c.addExpired(expired[0], expired[1])
		c.addUpcoming(deletionTimes(expired[0], upcoming[0]), upcoming[1])
	}
	return nil
}

func (c *comparison) tolerateSkips(err error) error {
	if errors.Is(err, store.ErrSkipped) {
		c.gap(unreadableRepositories)
		return nil
	}
	return err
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
	inOther := deletionTimes(other, nil)
	return filter(list, func(e gc.Expired) bool {
		notBefore, ok := inOther[nameOf(e.Repository, e.Tag, e.Digest)]
		return !ok || e.NotBefore.Before(notBefore)
	})
}

// deletionTimes returns the earliest time of each deletion by its name, or zero if it is due.
func deletionTimes(expired []gc.Expired, upcoming []gc.Upcoming) map[string]time.Time {
	times := make(map[string]time.Time, len(expired)+len(upcoming))
	for _, u := range upcoming {
		times[u.Name()] = u.From
	}
	for _, e := range expired {
		times[nameOf(e.Repository, e.Tag, e.Digest)] = e.NotBefore
	}
	return times
}

// addUpcoming records the later deletions that the proposal adds or brings forward.
func (c *comparison) addUpcoming(current map[string]time.Time, proposed []gc.Upcoming) {
	for _, u := range proposed {
		from, isDeleted := current[u.Name()]
		if u.IsDeferred || (isDeleted && !u.From.Before(from)) {
			continue
		}
		effect := Expires
		if u.IsUnusedImport {
			effect = ExpiresUnused
			c.markShown(u.Rule)
		}
		change := c.add(retentionSubject(effect, u.Rule, u.Tag), u.Repository, Item{Name: u.Name(), Digest: u.Digest, From: u.From})
		change.Forecast.Add(u, 0)
	}
}

func (c *comparison) addDeletion(effect Effect, e gc.Expired, reason string) {
	c.add(retentionSubject(effect, e.Rule, e.Tag), e.Repository, Item{Name: nameOf(e.Repository, e.Tag, e.Digest), Digest: e.Digest, Reason: reason})
	c.markShown(e.Rule)
}

func retentionSubject(effect Effect, rules, tag string) Subject {
	if tag == "" {
		return Subject{Effect: effect, Rule: rules, Unit: Manifest}
	}
	return Subject{Effect: effect, Rule: rules, Unit: Tag}
}

// markShown takes the names of the retention rules of a deletion.
func (c *comparison) markShown(rules string) {
	for rule := range strings.SplitSeq(rules, ", ") {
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
