package plan

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// retentionBatch is the number of repositories in one dry run, which keeps its deletions in memory.
const retentionBatch = 50

// compareRetention compares what the next run of retention deletes under each policy.
func (c *comparison) compareRetention(ctx context.Context) error {
	collector := gc.New(c.Images, gc.Options{})
	for batch := range slices.Chunk(filter(c.repositories, c.retentionDiffers), retentionBatch) {
		var expired [2][]gc.Expired
		for i, s := range []side{c.current, c.proposed} {
			var err error
			expired[i], err = collector.PreviewRetention(ctx, s.rules, batch)
			if errors.Is(err, store.ErrSkipped) {
				c.gap(unreadableRepositories)
			} else if err != nil {
				return err
			}
		}
		c.addExpired(Deletes, expired[1], expired[0])
		c.addExpired(Keeps, expired[0], expired[1])
	}
	return nil
}

// retentionDiffers also considers the immutable rules, because retention spares immutable tags.
func (c *comparison) retentionDiffers(repository string) bool {
	before, after := c.current.rules.Retained(repository), c.proposed.rules.Retained(repository)
	return !reflect.DeepEqual(before, after) || len(after) > 0 && c.immutableDiffers(repository)
}

// addExpired records the entries of list that other lacks.
func (c *comparison) addExpired(effect Effect, list, other []gc.Expired) {
	inOther := make(map[string]bool, len(other))
	for _, e := range other {
		inOther[nameOf(e.Repository, e.Tag, e.Digest)] = true
	}
	for _, e := range list {
		s := Subject{Effect: effect, Rule: e.Rule, Unit: Tag}
		if e.Tag == "" {
			s.Unit = Manifest
		}
		item := Item{Name: nameOf(e.Repository, e.Tag, e.Digest), Digest: e.Digest}
		if effect == Deletes {
			item.Reason = e.Why
		}
		if !inOther[item.Name] {
			c.add(s, e.Repository, item)
			for rule := range strings.SplitSeq(e.Rule, ", ") {
				c.shown[ruleID{"retention", rule}] = true
			}
		}
	}
}
