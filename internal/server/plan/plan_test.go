package plan

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLargePlanKeepsItsLossesAndCounts(t *testing.T) {
	b := builder{mayPull: func(string) bool { return true }, changes: make(map[Subject]*Change)}
	for i := range maxChanges {
		b.add(Subject{Effect: Grants, Client: fmt.Sprint("user", i), Action: "pull", Unit: Repository}, "app", Item{Name: "app"})
	}
	const rules = 30
	for rule := range rules {
		for range maxItems + 1 {
			b.add(Subject{Effect: Deletes, Rule: fmt.Sprint(rule), Unit: Tag}, "app", Item{Name: "app:1"})
		}
	}
	p := b.finish(time.Now())
	require.Len(t, p.Changes, maxChanges)
	require.Equal(t, rules, p.Omitted)
	require.Equal(t, rules, p.Losses)
	require.Len(t, p.Changes[0].Items, maxItems)
	for _, c := range p.Changes[:rules] {
		require.Equal(t, maxItems+1, c.Count)
		require.Contains(t, c.Summary, "deletes 1,001 more tags, such as app:1")
	}
	require.LessOrEqual(t, b.items, maxItemsOverall+rules)
}
