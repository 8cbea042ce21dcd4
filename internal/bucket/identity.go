package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
)

// ErrForeign means that the bucket holds the backup of a different registry.
var ErrForeign = errors.New("holds the backup of another registry")

// ErrEvictedMissing means that the registry has evicted blobs, but that its bucket is empty.
var ErrEvictedMissing = errors.New("does not have this registry's evicted layers")

// identify returns the backup ID under which a registry with the state s may write to the bucket,
// and reports whether the bucket's registry.json already contains that ID. It fails if the registry
// must not use the bucket. It changes nothing.
func identify(ctx context.Context, b *layout.Bucket, s *state.State) (id string, written bool, err error) {
	id, err = b.ID(ctx)
	if err != nil {
		return id, true, err
	}
	if id != "" && id == s.ID {
		return id, true, nil
	}
	h, err := b.History(ctx)
	switch {
	case err != nil:
		return "", false, err
	case id != "" && len(h.Entries) > 0:
		return id, true, fmt.Errorf(`%s %w; choose another prefix, or run "restore %[1]s" with an empty data directory. `+
			`To replace that registry with this one, run "import %[1]s" if you need its images, and then "bucket claim --take-over"`, b, ErrForeign)
	case id == "" && len(h.Of(s.Branch)) > 0:
		// The bucket has this registry's snapshots, so only registry.json was deleted.
		return s.ID, false, nil
	case s.Evicts && len(h.Entries) == 0:
		// The registry has evicted blobs, but this bucket is empty. Refuse the bucket, because the
		// registry would not find the blobs there, and would quarantine them all.
		return cmp.Or(id, s.ID), id != "", fmt.Errorf(`%s %w, which are in %s; correct bucket.url, or copy all objects to the new location. `+
			`To give up those layers, run "bucket claim --take-over"`, b, ErrEvictedMissing, s.URL)
	case id != "":
		// The bucket has a registry.json with another ID, but no snapshot. The registry that wrote
		// the file was interrupted during its first start, so there is no backup to protect, and
		// this registry adopts the ID.
		return id, true, nil
	case len(h.Entries) > 0:
		return b.NewID(), false, fmt.Errorf(`%s %w, without its registry.json; choose another prefix. `+
			`To replace that registry with this one, run "bucket claim --take-over"`, b, ErrForeign)
	}
	return cmp.Or(s.ID, b.NewID()), false, b.CheckEmpty(ctx)
}

// Check tries each operation that a backup needs, and checks that the prefix is empty or holds a
// backup. It returns the number of snapshots.
func Check(ctx context.Context, b *layout.Bucket) (snapshots int, err error) {
	entries, err := b.Entries(ctx)
	if err != nil {
		return 0, err
	}
	id, err := b.ID(ctx)
	if err == nil && id == "" && len(entries) == 0 {
		err = b.CheckEmpty(ctx)
	}
	if err != nil {
		return 0, err
	}
	return len(entries), b.Probe(ctx)
}

// CheckPartSize sends a request as large as the backup's largest upload request. It can take much
// longer than Check.
func CheckPartSize(ctx context.Context, b *layout.Bucket) error {
	return b.ProbePart(ctx, defaultPartSize)
}
