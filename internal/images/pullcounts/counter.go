// Package pullcounts counts the pulls of each repository on each day, for display.
//
// The counts are approximate, so no decision may depend on them. Each process buffers its counts,
// and adds them to one record for each repository with a compare-and-swap. A crash or a failed
// write loses the buffered counts. Retention uses images.Store.Pulled instead.
package pullcounts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Days is the number of days whose counts are kept.
const Days = 90

const (
	flushDelay   = 5 * time.Minute // how long a count stays in the buffer
	flushTimeout = time.Minute
	stopTimeout  = time.Second // limits how long the counts delay a shutdown

	maxBuffered  = 20_000 // in repositories; the pulls of further ones are not counted
	writesAtOnce = 8
	maxAttempts  = 5
)

// counts maps dates in UTC, such as "2027-01-31", to numbers of pulls. A record holds it as JSON.
type counts map[string]int

func dateOf(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// decode returns the counts in a record. A missing or damaged record has none.
func decode(rec *format.Record) counts {
	var stored counts
	if !db.Visible(rec) || json.Unmarshal(rec.Inline, &stored) != nil || stored == nil {
		return counts{}
	}
	return stored
}

// Counter counts pulls. It is safe for concurrent use.
type Counter struct {
	records *store.Records
	opt     *db.Options
	counted chan struct{} // signals that the buffer is not empty

	mu       sync.Mutex
	buffered map[string]counts // by repository
}

// New returns a Counter, which writes nothing until Start is called.
func New(s *images.Store) *Counter {
	return &Counter{records: s.DB().Records(), opt: s.DB().Options(), counted: make(chan struct{}, 1), buffered: make(map[string]counts)}
}

// Add counts one pull. It does no I/O. A read-only registry counts nothing.
func (c *Counter) Add(repository string) {
	if c.opt.ReadOnly {
		return
	}
	today := dateOf(c.opt.Now())
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.buffered[repository] == nil {
		if len(c.buffered) >= maxBuffered {
			return
		}
		c.buffered[repository] = counts{}
	}
	c.buffered[repository][today]++
	loop.Wake(c.counted)
}

// Day describes the approximate number of pulls of a repository on one day.
type Day struct {
	Date  string `json:"date"` // the date in UTC, such as 2027-01-31
	Pulls int    `json:"pulls"`
}

// Read returns a repository's pulls on each of the last Days days, ending with today. It lacks the
// counts that other processes have buffered, and may lack those that are being written.
func (c *Counter) Read(ctx context.Context, repository string) ([]Day, error) {
	rec, err := c.records.Read(ctx, db.PullCountsKey(repository))
	if err != nil {
		return nil, err
	}
	if rec.Unknown() {
		return nil, fmt.Errorf("%w; the next pull starts new counts", kv.ErrCorrupt)
	}
	stored := decode(rec)
	first := c.opt.Now().UTC().AddDate(0, 0, 1-Days)
	days := make([]Day, Days)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range days {
		date := dateOf(first.AddDate(0, 0, i))
		days[i] = Day{Date: date, Pulls: stored[date] + c.buffered[repository][date]}
	}
	return days, nil
}

// Start stores the counts in the background. No timer runs while nothing is pulled. The returned
// function stores the remaining counts, and ends the work.
func (c *Counter) Start() (stop func()) {
	return loop.Start(context.Background(), func(ctx context.Context) {
		for c.awaitFlush(ctx) == nil {
			c.flush(ctx, flushTimeout)
		}
		c.flush(context.WithoutCancel(ctx), stopTimeout)
	})
}

func (c *Counter) awaitFlush(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-c.counted:
		return sleep.For(ctx, flushDelay)
	}
}

// flush empties the buffer. It does not repeat a failed write, which may have been applied.
func (c *Counter) flush(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c.mu.Lock()
	buffered := c.buffered
	c.buffered = make(map[string]counts)
	c.mu.Unlock()

	var g errgroup.Group
	g.SetLimit(writesAtOnce)
	for repository, added := range buffered {
		g.Go(func() (err error) {
			for range maxAttempts {
				err = c.addToRecord(ctx, db.PullCountsKey(repository), added)
				if !errors.Is(err, kv.ErrStale) {
					break
				}
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		c.opt.Logger.Info("cannot store the latest pull counts; the charts will lack them", "error", err)
	}
}

// addToRecord fails with kv.ErrStale if another process has changed the record meanwhile.
func (c *Counter) addToRecord(ctx context.Context, key string, added counts) error {
	old, err := c.records.Read(ctx, key)
	if err != nil {
		return err
	}
	sum := decode(old)
	for date, n := range added {
		sum[date] += n
	}
	// Drop dates by their number and not by their age, so that a wrong clock cannot erase them all.
	dates := slices.Sorted(maps.Keys(sum))
	for _, date := range dates[:max(len(dates)-Days, 0)] {
		delete(sum, date)
	}
	content, err := json.Marshal(sum)
	if err != nil {
		return err
	}
	if old.Unknown() { // A damaged record has no version to compare.
		return c.records.Save(ctx, key, content)
	}
	return c.records.Replace(ctx, &format.Record{State: format.StateLive, Mtime: c.records.Now(), Name: key, Inline: content}, old)
}
