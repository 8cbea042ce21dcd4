package servecmd

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
)

const (
	// markInterval is how often a registry checks whether its store has become worth a marker.
	markInterval = 5 * time.Second
	// lastMarkTimeout limits how long the last of these checks delays a stop.
	lastMarkTimeout = time.Second
)

// emptyStoreGuard keeps a registry from taking an empty store for its own. The zero value guards
// nothing.
type emptyStoreGuard struct {
	// ofData refuses an emptied directory. ofConfig refuses a mistyped path, and emptied groups.
	ofData, ofConfig markerFile
	// isWorthMarking delays the marker files until it reports true. If it is nil, they are written
	// at the start.
	isWorthMarking func(context.Context, *backend.Storage, *images.Store) bool
}

// newEmptyStoreGuard chooses the marker files of a registry. remember is the value of --remember.
func newEmptyStoreGuard(s *config.Settings, remember markerFile) (g emptyStoreGuard) {
	c := s.Config
	isCache := len(c.Mirror.Registries) > 0 || c.Proxy.RemoteURL != ""
	// No upstream brings back pushed images, accounts, or teams.
	isOnlyCache := (c.Mirror.Only || c.Proxy.RemoteURL != "") && c.Auth.Accounts == nil && !s.Policy.Access.HasTeams()
	isRefilled := c.Bucket.URL != "" || len(s.Storage.Cluster) > 0 || s.DistributionRoot != ""
	switch {
	case remember != "" && s.Storage.Embedded != "" && (len(s.Storage.Cluster) > 0 || c.Bucket.Restore):
		g.ofData = remember // A new path is filled like the old one.
	case remember != "":
		g.ofData, g.ofConfig = remember, remember
	case isRefilled:
		return g
	case s.File != "" && s.HasLogins() && !isOnlyCache:
		g.ofData, g.ofConfig = defaultMarkers(s)
	case isCache:
		g.ofData, g.ofConfig = defaultMarkers(s)
		g.isWorthMarking = hasBlocks
		return g
	default:
		return g
	}
	if s.Storage.Embedded == "" {
		g.isWorthMarking = holdsStore
	}
	return g
}

func hasBlocks(ctx context.Context, _ *backend.Storage, store *images.Store) bool {
	blocks, _ := store.Blocks(ctx) // The status reports an unreadable list.
	return len(blocks) > 0
}

func holdsStore(ctx context.Context, storage *backend.Storage, _ *images.Store) bool {
	return boot.GroupsHoldStore(ctx, storage.Client, &storage.Parameters)
}

// check refuses an unexpectedly empty data directory. Groups may be unreachable for now, so it
// leaves their check to the server.
func (g emptyStoreGuard) check(s *config.Settings) error {
	if s.Storage.Embedded != "" {
		return cmp.Or(g.ofData.Check(s.Storage.Embedded), g.ofConfig.CheckMove(s.Storage.Embedded))
	}
	if g.ofConfig.NamesGroups() {
		s.GroupsMarker = string(g.ofConfig)
	}
	return nil
}

// markAtStart writes the marker files, unless they must wait for markLater.
func (g emptyStoreGuard) markAtStart(dir string, log *slog.Logger) {
	if g.isWorthMarking == nil {
		g.mark(dir, log)
	}
}

// markLater writes the marker files once the store is worth it, at the latest when ctx ends.
func (g emptyStoreGuard) markLater(ctx context.Context, storage *backend.Storage, store *images.Store, log *slog.Logger) {
	try := func(ctx context.Context) (isMarked bool) {
		if !g.isWorthMarking(ctx, storage, store) {
			return false
		}
		g.mark(storage.Parameters.Embedded, log)
		return true
	}
	if try(ctx) {
		return
	}
	for range loop.Every(ctx, markInterval) {
		if try(ctx) {
			return
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastMarkTimeout)
	defer cancel()
	try(last)
}

// waitsToMark reports whether the server must run markLater.
func (g emptyStoreGuard) waitsToMark() bool {
	return g.isWorthMarking != nil && cmp.Or(g.ofData, g.ofConfig) != ""
}

func (g emptyStoreGuard) mark(dir string, log *slog.Logger) {
	g.ofData.Write(dir, log)
	g.ofConfig.Write(dir, log)
}
