package search

import (
	"context"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// lastPulls returns a function that finds Hit.Pulled for one of the hits, and is safe for
// concurrent use. It reads the pulls of each repository once.
func (x *Index) lastPulls(ctx context.Context, hits []found) func(found) (time.Time, error) {
	readers := make(map[*repository]func() (*images.PullTimes, error))
	for _, f := range hits {
		readers[f.repository] = sync.OnceValues(func() (*images.PullTimes, error) { return x.images.PullTimes(ctx, f.repository.name) })
	}
	return func(f found) (time.Time, error) {
		times, err := readers[f.repository]()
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
		return times.Of(forms...).UTC(), nil
	}
}
