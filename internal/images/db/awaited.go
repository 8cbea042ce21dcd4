package db

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// AwaitedBlobs describes the layers of unfinished pushes, which stay because their manifests may
// still arrive.
//
// Even a garbage collection that ignores grace periods keeps such blobs for a while, because their
// manifest may still arrive.
type AwaitedBlobs struct {
	Bytes int64     `json:"bytes"`
	Until time.Time `json:"until"` // when all of them can be removed
}

// Add counts one more blob, which has the given size in bytes and is kept until the given time.
func (a *AwaitedBlobs) Add(size int64, until time.Time) {
	a.Bytes += size
	if until.After(a.Until) {
		a.Until = until.UTC().Add(time.Second - 1).Truncate(time.Second)
	}
}

// AwaitedUntil returns the time until which a recently pushed blob is kept because the manifest
// that refers to it may still arrive. The result is zero if that time has passed, or if a manifest
// of the repository has referred to the blob since the push.
func (db *DB) AwaitedUntil(ctx context.Context, repository string, d digest.Digest, from Reads) (time.Time, error) {
	links, err := db.Users(ctx, from, Object{Digest: d})
	if err != nil {
		return time.Time{}, err
	}
	pushed, ok := links.Backrefs.Get(repository)
	if !ok || pushed.Dropped() || !db.IsPending(pushed.Timestamp) {
		return time.Time{}, nil
	}
	users, err := db.Users(ctx, from, Object{repository, d})
	if err != nil {
		return time.Time{}, err
	}
	if hasEntryAfter(users.Backrefs, pushed.Timestamp) {
		return time.Time{}, nil
	}
	return db.pendingUntil(pushed.Timestamp), nil
}

// pendingUntil returns the time until which a push may still write a reference, given the time at
// which the push added the back-reference.
func (db *DB) pendingUntil(announced format.Timestamp) time.Time {
	return announced.Time().Add(min(PendingUseTimeout, db.opt.Grace))
}

func hasEntryAfter(list *store.List, ts format.Timestamp) bool {
	for e := range list.All() {
		if Announced(&e) > ts {
			return true
		}
	}
	return false
}

// maxAwaitedChecks limits how many blobs are examined to build the error message for a push that
// exceeds a quota. The work must be bounded, because a client may retry in a loop.
const maxAwaitedChecks = 256

// awaitedIn adds up the blobs of unfinished pushes that count towards the quotas of a scope. Of the
// last maxRecentBlobs blobs, it examines only the largest ones, up to maxAwaitedChecks, so the
// result may be too low.
func (db *DB) awaitedIn(ctx context.Context, scope *policy.Scope) (awaited AwaitedBlobs, err error) {
	var recent []QuotaItem
	now := db.opt.Now()
	_, err = db.ledgers.read(ctx, LedgerList(scope), func(t *totals) {
		for _, e := range t.recentBlobs {
			if !t.IsCurrent(&e) || !db.pendingUntil(e.Timestamp).After(now) {
				continue
			}
			if item, _, ok := ParseItem(e.Name); ok {
				item.Size = int64(e.Size)
				recent = append(recent, item)
			}
		}
	})
	if err != nil {
		return awaited, err
	}
	slices.SortStableFunc(recent, func(a, b QuotaItem) int { return cmp.Compare(b.Size, a.Size) })
	recent = recent[:min(len(recent), maxAwaitedChecks)]
	keys := make([]string, len(recent))
	for i, item := range recent {
		keys[i] = BackrefList(item.Repository, item.Digest)
	}
	backrefs, err := db.records.ListAll(ctx, keys...)
	if err != nil {
		return awaited, err
	}
	counted := make(map[digest.Digest]bool)
	for i, item := range recent {
		if backrefs[i].Len() > 0 || counted[item.Digest] {
			continue
		}
		until, err := db.AwaitedUntil(ctx, item.Repository, item.Digest, Majority)
		if err != nil {
			return awaited, err
		}
		if !until.IsZero() {
			counted[item.Digest] = true
			awaited.Add(item.Size, until)
		}
	}
	return awaited, nil
}
