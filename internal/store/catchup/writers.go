package catchup

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

const (
	// writerTerm is how long an entry of quorum.WritersList must stay unchanged to expire.
	writerTerm = 3 * quorum.WriterRenewal
	// expiryPause is the least time between two expiries, because each costs a scan of all groups.
	expiryPause = 5 * time.Minute
)

// observer turns the entries of killed processes (quorum.WritersList) into gap marks. It measures
// all times with its own monotonic clock.
type observer struct {
	records *store.Records
	seen    map[version]time.Time // when each current version was first read
}

// version identifies one renewal of an entry, or with an empty name, one value of the list's fence.
type version struct {
	name   string
	number format.Timestamp
}

func (o *observer) run(ctx context.Context) {
	for range loop.Every(ctx, interval) {
		if err := o.expireWriters(ctx); err != nil && ctx.Err() == nil {
			o.records.Groups().Warn("writers", "cannot check for crashed registries; will retry", "error", err)
		}
	}
}

func (o *observer) expireWriters(ctx context.Context) error {
	before := o.seen
	o.seen = make(map[version]time.Time) // An outage restarts the terms, because it also stops renewals.
	list, err := o.records.List(ctx, quorum.WritersList)
	if err != nil {
		return err
	}
	age := func(v version) time.Duration {
		since, ok := before[v]
		if !ok {
			since = time.Now()
		}
		o.seen[v] = since
		return time.Since(since)
	}
	var expired []format.ListEntry
	for e := range list.All() {
		if age(version{e.Name, e.Timestamp}) >= writerTerm {
			expired = append(expired, e)
		}
	}
	isPaused := list.Fence() > 0 && age(version{number: list.Fence()}) < expiryPause
	if len(expired) == 0 || isPaused {
		return nil
	}
	if err := o.records.Groups().ExpireWriters(ctx, expired, list.Fence()); err != nil {
		return err
	}
	o.records.Options().Logger.Info("a registry or a command has not stopped cleanly, so groups may lack its last writes", "processes", len(expired))
	return nil
}
