package follow

import (
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// RunningState returns the state that a status has while a process holds the lease.
func (f *Follower) RunningState() State {
	s := f.Status()
	s.Renewed = f.now()
	return s.at(f.now()).State
}

// Overlook plants a bug: the follower no longer reports its known differences of one kind.
func (f *Follower) Overlook(ctx context.Context, kind string) error {
	records, key := f.store.DB().Records(), db.FollowDifferencesList(f.opt.Name)
	list, err := records.List(ctx, key)
	if err != nil {
		return err
	}
	var updates []format.ListEntry
	for e := range list.All() {
		if strings.HasSuffix(e.Name, "("+kind+")") {
			e.Timestamp, e.Size = records.Now(), acknowledged
			updates = append(updates, e)
		}
	}
	return appendAll(ctx, records, key, updates)
}

// SavedBytes returns the figure that Run stores in the status.
func (f *Follower) SavedBytes() int64 { return f.copier.DeltaCounts().SavedBytes }

// WholeLayers returns the figures that Run stores in the status.
func (f *Follower) WholeLayers() transfer.WholeLayers { return f.copier.DeltaCounts().Whole }

// ReceivedBytes returns the figure that Run stores in the status.
func (f *Follower) ReceivedBytes() int64 { return f.copier.Bytes() }
