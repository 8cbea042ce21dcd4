package follow

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// pullMargin is how long after its timestamp a pull may still appear in the storage.
const pullMargin = 30 * time.Second

// reportPulls tells an elliptics-registry which images clients have pulled here, so that its
// retention rules keep them. The storage has each image's first pull of a day, from all processes.
// A failure is logged, and the next pass tries again.
func (f *Follower) reportPulls(ctx context.Context) {
	if !f.source.extended {
		return
	}
	start := f.now()
	f.mu.Lock()
	since := f.pullsReported
	f.mu.Unlock()
	if since.IsZero() || since.After(start) {
		// Reporting older pulls would move their images to the front of the source's budgets.
		since = start.Add(-db.PulledPrecision)
	}
	followed := slices.DeleteFunc(slices.Collect(maps.Values(f.repositories)), func(r *repository) bool {
		return !r.followed.Load() || r.offered.Name == ""
	})
	until := start.Add(-pullMargin)
	var failure error
	for batch := range slices.Chunk(followed, store.BulkReads) {
		lists := make([]string, len(batch))
		for i, r := range batch {
			lists[i] = db.PulledList(r.name)
		}
		err := f.store.Records().EachList(store.IgnoreGaps(ctx), lists, func(i int, pulls *store.List) error {
			r := batch[i]
			if r.pullsReported.IsZero() || r.pullsReported.After(start) {
				r.pullsReported = since
			}
			err := f.reportPullsOf(ctx, r, pulls)
			if err == nil {
				r.pullsReported = until
				return nil
			}
			failure = err
			if isInterruption(ctx, err) {
				return err
			}
			return nil
		})
		if err != nil {
			failure = err
			break
		}
	}
	if failure != nil {
		until = since
		if ctx.Err() == nil {
			f.opt.Logger.Warn("cannot report pulls to the source; will try again", "error", failure)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pullsReported = until
}

func (f *Follower) reportPullsOf(ctx context.Context, r *repository, pulls *store.List) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentTags)
	for e := range pulls.All() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil || !e.Timestamp.Time().After(r.pullsReported) {
			continue
		}
		g.Go(func() error { return f.reportPull(ctx, r.offered.Name, d) })
	}
	return g.Wait()
}

func (f *Follower) reportPull(ctx context.Context, repository string, d digest.Digest) error {
	err := f.source.CountPull(ctx, repository, d)
	if statusOf(err) == http.StatusForbidden { // A pull that a pull rule refuses counts too.
		return nil
	}
	if errors.Is(err, remote.ErrNotFound) { // This may also be the response of a proxy.
		if isDeleted, _ := f.source.isDeleted(ctx, repository, string(d)); isDeleted {
			return nil
		}
	}
	return err
}
