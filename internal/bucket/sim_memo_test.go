package bucket_test

import (
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
)

// Most rounds of the simulation change little or nothing in the bucket. This file lets the checks
// reuse what they have read, for as long as the objects behind it are unchanged.

// memo holds the last result of a computation, with a key that identifies all of its input.
type memo[K comparable, V any] struct {
	key   K
	value V
	valid bool
}

// get returns the result for a key. compute also reports whether its result may be reused.
func (m *memo[K, V]) get(key K, compute func() (value V, reusable bool)) V {
	if !m.valid || m.key != key {
		m.value, m.valid = compute()
		m.key = key
	}
	return m.value
}

// history lists the snapshots. The caller must not change the result.
func (s *sim) history() *layout.History {
	return s.listing.get(s.bucket.changes, func() (*layout.History, bool) {
		h, err := s.checker.History(s.t.Context())
		require.NoError(s.t, err)
		return h, true
	})
}

type snapshotVersion struct {
	layout.Name
	changes int
}

// partsOf returns the parts of a snapshot, and fails the simulation if it is unreadable.
func (s *sim) partsOf(name layout.Name) []layout.Part {
	return s.snapshot.get(snapshotVersion{name, s.bucket.changes}, func() (*layout.Snapshot, bool) {
		snapshot, err := s.checker.ReadSnapshot(s.t.Context(), name)
		if err != nil {
			s.failf("%s cannot be restored: %v", name, err)
		}
		return snapshot, true
	}).Parts
}

// catalogVersion is the same for the snapshots that have the same parts, while no part and no blob
// changes, and the same blobs are excused.
type catalogVersion struct {
	parts                  string
	dataChanges, destroyed int
}

func (s *sim) catalogVersion(name layout.Name) catalogVersion {
	var keys []string
	for _, p := range s.partsOf(name) {
		keys = append(keys, p.Kind, p.Key)
	}
	return catalogVersion{strings.Join(keys, " "), s.bucket.dataChanges, len(s.destroyed)}
}
