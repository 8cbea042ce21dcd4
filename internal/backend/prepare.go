package backend

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Prepare is a function that checks or fills a data directory just before that directory becomes
// the first member of a new cluster. The Storage that it receives supports only NewStore, Erase,
// and Free.
type Prepare func(context.Context, *Storage) error

// OpenPrepared is like Open, but calls prepare if this machine is about to form a cluster. If
// prepare fails, OpenPrepared returns that error.
func OpenPrepared(ctx context.Context, p config.Parameters, prepare Prepare, logger *slog.Logger) (*Storage, error) {
	return open(ctx, p, false, prepare, logger)
}

// beforeForming converts a Prepare, which may be nil, to cluster.Config.BeforeForming.
func (s *Storage) beforeForming(prepare Prepare) func(context.Context) error {
	if prepare == nil {
		return nil
	}
	return func(ctx context.Context) error {
		direct := local.New(s.Node, s.Parameters.WithDefaults().Groups[0], s.localOptions())
		return prepare(ctx, &Storage{Parameters: s.Parameters, Node: s.Node, logger: s.logger, groups: direct})
	}
}

// NewStore returns a second store on the same data. It shares no caches or background work with the
// store that Storage.Store returns. The caller must call closeStore.
func (s *Storage) NewStore() (_ *store.Records, closeStore func() error, _ error) {
	opt := s.options()
	opt.Tasks = nil
	records, err := store.New(s.groups, opt)
	if err != nil {
		return nil, nil, err
	}
	if len(records.Groups().IDs) == 1 {
		return records, records.Close, nil
	}
	records.Groups().KeepWriterEntry()
	finishMarking := records.Groups().StartMarkingGaps()
	return records, func() error {
		finishMarking()
		return records.Close()
	}, nil
}

// eraseJobs is the number of records that Erase removes concurrently. It is high because concurrent
// removals share one disk sync.
const eraseJobs = 256

// Erase removes all images and records from the embedded node. It keeps the record named by except,
// and any record of the kind format.RecordForeign. The data directory must not belong to a cluster.
//
// Erase does not invalidate caches, so call it before any store has cached one of the records to be
// removed.
func (s *Storage) Erase(ctx context.Context, except string) error {
	kept := s.groups.ID(format.RecordKey(except))
	removals, ctx := errgroup.WithContext(ctx)
	removals.SetLimit(eraseJobs)
	for _, group := range s.Parameters.WithDefaults().Groups {
		err := s.Node.Scan(ctx, group, wire.ID{}, store.MaxID, func(r *wire.IOAttr) error {
			if id := r.ID; id != kept && format.RecordKindOf(r.UserFlags) != format.RecordForeign {
				removals.Go(func() error { return s.Node.Remove(ctx, group, id) })
			}
			return nil
		})
		if err != nil {
			return errors.Join(removals.Wait(), err)
		}
	}
	return removals.Wait()
}
