package auditsearch

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// batchSize is the number of records that a download holds in memory.
const batchSize = 20_000

// Download passes all records of a query to write, newest first and in batches, and then a record
// for each gap. search must call Search, and can limit the searches that run at once.
func (s *Searcher) Download(q Query, search func(Query) (Found, error), write func([]trail.Entry) error) error {
	q.Limit = batchSize
	q.spans = make(trail.Spans)
	var all Found
	for {
		found, err := search(q)
		if err != nil {
			return err
		}
		if err := write(found.Entries); err != nil {
			return err
		}
		all.Gaps.Merge(found.Gaps)
		for _, period := range found.stops {
			all.Gaps.Add("%s", describeStops([]string{period}))
		}
		all.Coverage = found.Coverage
		q.Before = found.Coverage.Next
		if q.Before.IsZero() {
			break
		}
	}
	if s.Lacks != "" {
		all.Gaps.Add("%s", s.Lacks)
	}
	if begins := all.Coverage.Begins; begins.After(q.Since) {
		all.Gaps.Add("The trail begins at %s.", begins.Format(time.RFC3339))
	}
	if joined := all.Coverage.Joined; joined != "" {
		all.Gaps.Add("One of the machines has no records before %s.", joined)
	}
	var gaps []trail.Entry
	for _, text := range all.Gaps {
		gaps = append(gaps, trail.Entry{Record: access.Record{Time: all.Coverage.Since, Action: trail.ActionGap, Reason: text}})
	}
	return write(gaps)
}
