package search

import (
	"context"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
)

// lastPulls returns a function that finds Hit.Pulled for one of the hits, and is safe for
// concurrent use. It reads the pulls of each repository once.
func (x *Index) lastPulls(ctx context.Context, hits []found) func(found) (time.Time, error) {
	type pullTimes = func(...digest.Digest) time.Time
	readers := make(map[*repository]func() (pullTimes, error))
	for _, f := range hits {
		readers[f.repository] = sync.OnceValues(func() (pullTimes, error) { return x.images.PullTimes(ctx, f.repository.name) })
	}
	return func(f found) (time.Time, error) {
		lastOf, err := readers[f.repository]()
		if err != nil {
			return time.Time{}, err
		}
		forms := []digest.Digest{f.manifest.digest}
		for _, platform := range f.manifest.children {
			forms = append(forms, platform.digest)
		}
		// A client that already has a platform requests only its index.
		for _, index := range f.manifest.parents {
			forms = append(forms, index.digest)
		}
		return lastOf(forms...).UTC(), nil
	}
}
