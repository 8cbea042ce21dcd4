package mirror

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// holdings says where a repository's manifests came from, including the deleted ones.
type holdings struct {
	hasCached bool
	// firstPush is the time of the oldest manifest without an origin, or zero. The manifests of a
	// proxy have no origin either.
	firstPush time.Time
	hadPushed bool // a pushed manifest has been removed permanently, but its tags have a history
	isDamaged bool
	version   store.ListVersion // of the repository's list of manifests
}

// census finds the holdings of repositories. It rereads a repository's manifests only after their
// list has changed.
type census struct {
	images *images.Store
	known  memo.Cache[string, holdings]
}

func newCensus(store *images.Store) *census {
	c := &census{images: store}
	c.known.Capacity = maxRemembered
	return c
}

func (c *census) holdings(ctx context.Context, repository string) (holdings, error) {
	list, err := c.images.Records().SalvageList(ctx, db.ManifestsList(repository))
	if err != nil {
		return holdings{}, err
	}
	if h, ok := c.known.Get(repository); ok && h.version == list.Version() {
		return h, nil
	}
	var keys []string
	var isListed []bool
	for e := range list.WithTombstones() {
		if d, err := db.UnpackDigest(e.Name); err == nil {
			keys = append(keys, db.ManifestKey(repository, d))
			isListed = append(isListed, !e.Dropped())
		}
	}
	h := holdings{version: list.Version(), isDamaged: list.Damaged()}
	isSettled := len(keys) > 0
	err = c.images.Records().EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		if isListed[i] && !db.Visible(rec) && !db.Restorable(rec) {
			isSettled = false // A push writes the list's entry before the record.
		}
		h.count(rec)
		return nil
	})
	if err == nil && isSettled && !h.isDamaged {
		c.known.Put(repository, h, 1)
	}
	return h, err
}

func (h *holdings) count(rec *format.Record) {
	switch {
	case rec == nil:
	case rec.Unknown():
		h.isDamaged = true
	case db.WasMirrored(rec):
		h.hasCached = true
	case rec.State == format.StateTombstone:
		h.hadPushed = true
	case h.firstPush.IsZero() || rec.Mtime.Time().Before(h.firstPush):
		h.firstPush = rec.Mtime.Time()
	}
}

// mayHavePushed reports whether a repository's lists or history may show a pushed image.
func (c *census) mayHavePushed(ctx context.Context, repository string) bool {
	h, err := c.holdings(ctx, repository)
	if err != nil {
		return true
	}
	return h.isDamaged || !h.firstPush.IsZero() || (h.hadPushed && !h.hasCached)
}

// mayHaveCached reports whether a mirror or a proxy may have stored one of a repository's images.
func (c *census) mayHaveCached(ctx context.Context, repository string) bool {
	h, err := c.holdings(ctx, repository)
	if err != nil {
		return true
	}
	if h.hasCached || h.firstPush.IsZero() {
		return h.hasCached
	}
	proxy, err := c.images.LegacyUpstream(ctx)
	if err != nil {
		return true
	}
	return proxy.Origin != "" && h.firstPush.Before(proxy.Until)
}
