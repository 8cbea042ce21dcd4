package follow

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// keeperTimeout limits the time for which one image can delay the retention rules.
	keeperTimeout = 30 * time.Second
	// keeperPause is how long a source is not asked again after it was unreachable.
	keeperPause = 10 * time.Minute
)

// A Keeper keeps the untagged images that a source still has, because the source's clients may pull
// them by digest. It covers the sources with Options.Retention.
type Keeper struct {
	sources map[string]*source // by name
	log     *slog.Logger

	mu          sync.Mutex
	unreachable map[string]time.Time // by the source's name
}

// NewKeeper returns a Keeper, which the caller must close. It does no I/O.
func NewKeeper(sources []Options, log *slog.Logger) (*Keeper, error) {
	k := &Keeper{sources: make(map[string]*source), log: log, unreachable: make(map[string]time.Time)}
	for _, opt := range sources {
		if !opt.Retention {
			continue
		}
		s, err := newSource(opt.Client)
		if err != nil {
			return nil, fmt.Errorf("follow: %s: %w", opt.Name, err)
		}
		k.sources[opt.Name] = s
	}
	return k, nil
}

// Close closes the connections to the sources.
func (k *Keeper) Close() {
	for _, s := range k.sources {
		s.Close()
	}
}

// Keeps reports whether an untagged image must stay in the followed repository with the given
// owner. It does unless the source states that it lacks the image. The question counts as no pull.
func (k *Keeper) Keeps(ctx context.Context, owner *images.Owner, d digest.Digest) bool {
	s := k.sources[owner.Source]
	if s == nil {
		return false
	}
	k.mu.Lock()
	isPaused := time.Since(k.unreachable[owner.Source]) < keeperPause
	k.mu.Unlock()
	if isPaused {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	isDeleted, err := s.isDeleted(ctx, owner.Repository, string(d))
	if isInterruption(ctx, err) {
		k.log.Warn("untagged images stay while the source is unreachable", "source", owner.Source, "error", err)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.unreachable[owner.Source] = time.Now()
	}
	return !isDeleted
}
