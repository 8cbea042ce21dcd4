package status

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

var runningBlocked = problem.Define("running-image-blocked", problem.Warning)

// newBlockedRunningCheck returns a check that notices a block or a report at once. While it finds
// nothing, it otherwise reads the running images only once a minute, in case a tag has moved.
func (m *Monitor) newBlockedRunningCheck() func(context.Context) ([]problem.Problem, error) {
	var last struct {
		sync.Mutex
		at     time.Time
		blocks *denylist.List
		images []running.Image
	}
	return func(ctx context.Context) ([]problem.Problem, error) {
		blocks := m.registry.Images.Denylist(ctx)
		if blocks.IsEmpty() {
			return nil, nil
		}
		l, err := running.Read(ctx, m.registry.Images)
		if err != nil {
			return nil, err
		}
		if l.Empty() {
			return nil, nil
		}
		last.Lock()
		defer last.Unlock()
		all := l.All()
		if blocks == last.blocks && slices.Equal(all, last.images) && time.Since(last.at) < time.Minute {
			return nil, nil
		}
		problems, err := m.blockedRunningProblems(ctx, blocks, l)
		if err != nil {
			return nil, err
		}
		if len(problems) > 0 {
			last.blocks = nil
			return problems, nil
		}
		last.at = time.Now()
		last.blocks = blocks
		last.images = all
		return nil, nil
	}
}

// blockedRunningProblems reports the running images that are blocked, or have a blocked platform.
func (m *Monitor) blockedRunningProblems(ctx context.Context, blocks *denylist.List, l *running.List) ([]problem.Problem, error) {
	var blocked []string
	for _, image := range l.All() {
		tag, d := image.Split()
		place := denylist.Place{Repository: image.Repository, Tag: tag, IsCached: m.registry.MirroredRepository(ctx, "", image.Repository) != ""}
		if place.IsCached && m.cacheProber().CheckBlocked(ctx, images.ImageRef{Repository: image.Repository, Tag: tag, Digest: d}) != nil {
			continue // runningProblems reports that the cache cannot serve it.
		}
		block, err := m.blockOf(ctx, blocks, place, d)
		if err != nil {
			return nil, err
		}
		if block != nil {
			blocked = append(blocked, fmt.Sprintf("%s (in %s)", image, problem.Examples(l.Where(image.Repository, image.Reference))))
		}
	}
	if len(blocked) == 0 {
		return nil, nil
	}
	return []problem.Problem{runningBlocked.New("Blocked images are still running, and their containers cannot start on another host: "+problem.Examples(blocked),
		`Deploy another image and report again. If the block is a mistake, find it with "block list", and lift it.`)}, nil
}

// blockOf returns the entry that refuses the place's tag or else the digest d, or one of that
// image's platforms.
func (m *Monitor) blockOf(ctx context.Context, blocks *denylist.List, place denylist.Place, d digest.Digest) (_ *denylist.Entry, err error) {
	store := m.registry.Images
	var manifest *images.Manifest
	if place.Tag != "" {
		manifest, err = store.Tagged(ctx, place.Repository, place.Tag)
	} else {
		manifest, err = store.ManifestEvenIfDeleted(ctx, place.Repository, d)
	}
	switch {
	case errors.Is(err, images.ErrManifestUnknown), errors.Is(err, images.ErrTagUnknown), images.IsLost(err):
		return blocks.OfName(place, d), nil
	case err != nil:
		return nil, err
	}
	block, _, err := store.Judge(blocks).OfManifestOrPlatform(ctx, place, manifest)
	return block, err
}

func (m *Monitor) cacheProber() mirror.Prober {
	if m.registry.Proxy != nil {
		return m.registry.Proxy
	}
	return m.registry.Mirrors
}
