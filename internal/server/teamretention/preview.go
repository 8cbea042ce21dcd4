package teamretention

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

// maxListed limits each list of tags in a Preview.
const maxListed = 1000

// Preview says which tags a team's rules would delete when they start, if nothing changed until
// then. The lists of tags are limited, but the counts are not.
type Preview struct {
	Starts time.Time
	// Kept holds the tags that the configured rules apply to and would keep. Others holds the rest.
	Kept, Others     []gc.Expired
	Count, KeptCount int // Count includes KeptCount
	// Followed holds all repositories that the rules match, but skip until a promotion.
	Followed []string
	// Forecast describes the deletions after Starts, if nobody pushes or pulls.
	Forecast gc.Outlook
}

// Preview evaluates rules as if they were saved now, and changes nothing. It waits for the team's
// earlier previews, and fails with a teams.InvalidError.
func (s *Store) Preview(ctx context.Context, t *teams.Team, rules []Rule) (*Preview, error) {
	compiled, err := compile(t.Namespace, rules)
	if err != nil {
		return nil, err
	}
	saved, err := s.Read(ctx, t)
	if err != nil {
		return nil, err
	}
	if err := checkNew(t.Namespace, rules, saved.Rules); err != nil {
		return nil, err
	}
	unlock, err := s.previewing.Lock(ctx, t.ID())
	if err != nil {
		return nil, err
	}
	defer unlock()
	p := &Preview{Starts: s.images.Now().Add(gc.TeamDelay)}
	collector, team := gc.New(s.images, gc.Options{}), &gc.TeamRules{Team: t.Team, Rules: compiled}
	var previewed []gc.Expired
	p.Followed, err = collector.PreviewTeam(ctx, team, p.Starts, func(e gc.Expired, isKept bool) {
		p.add(e, isKept)
		previewed = append(previewed, e)
	})
	if err != nil {
		return nil, err
	}
	err = collector.ForecastTeam(ctx, team, p.Starts, previewed, func(u gc.Upcoming) {
		if !u.IsDeferred { // Count includes it.
			p.Forecast.Add(u, maxListed)
		}
	})
	return p, err
}

func (p *Preview) add(e gc.Expired, isKept bool) {
	p.Count++
	list := &p.Others
	if isKept {
		p.KeptCount++
		list = &p.Kept
	}
	if len(*list) < maxListed {
		*list = append(*list, e)
	}
}
