package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
)

// hasImageDefaults reports whether s comes from the unchanged file of the ordinary image.
func hasImageDefaults(s *config.Settings) bool {
	return s.File == local.InstalledConfig && s.Storage.Embedded != "" && local.HasDigest(s.File, local.ImageConfigDigest)
}

// checkDistributionVolume refuses a start that would lose the pushes or the logins of a deployment
// that was made for Distribution.
func checkDistributionVolume(s *config.Settings) error {
	if s.DistributionRoot != "" {
		return local.DistributionVolume(s).Check()
	}
	if !hasImageDefaults(s) {
		return nil
	}
	groups, _ := node.Groups(s.Storage.Embedded) // Opening the store reports the error.
	if err := compat.Container.CheckAbsent(s.File); err != nil && len(groups) == 0 {
		return cli.UsageError{Err: err}
	}
	return nil
}

// newServer is like server.New, but takes care of Distribution's volume if there is one, and of
// the guard's marker files.
func newServer(ctx context.Context, s *config.Settings, guard emptyStoreGuard, log *slog.Logger) (*server.Server, error) {
	volume := local.DistributionVolume(s)
	extension, err := distributionExtension(s, volume, log)
	if err != nil {
		return nil, err
	}
	if guard.waitsToMark() { // It never does in place of Distribution.
		extension.Run = func(ctx context.Context, storage *backend.Storage, store *images.Store) {
			guard.markLater(ctx, storage, store, log)
		}
	}
	started, err := server.NewExtended(ctx, s, extension, log)
	if err != nil {
		volume.CleanUpFailedStart()
		if errors.As(err, new(exposure.Refusal)) {
			return nil, cli.UsageError{Err: err}
		}
		return nil, err
	}
	return started, nil
}

// distributionExtension makes a server import Distribution's volume, or report that it does not.
func distributionExtension(s *config.Settings, volume *compat.Volume, log *slog.Logger) (e server.Extension, _ error) {
	const subject = "the files of Distribution"
	switch {
	case local.ImportsDistribution(s):
		audit, err := local.VolumeAuditor(s)
		if err != nil {
			return e, err
		}
		e.Import = func(ctx context.Context, storage *backend.Storage, store *images.Store, progress func(string)) error {
			return volume.ImportAtStart(ctx, compat.Target{Images: store, Free: storage.Free, Progress: progress, Audit: audit, Log: log})
		}
		e.Run = func(ctx context.Context, storage *backend.Storage, store *images.Store) {
			volume.ImportAfter(ctx, compat.Overlap, compat.Target{Images: store, Free: storage.Free, Progress: func(string) {}, Audit: audit, Log: log})
		}
		e.Problems = func(*images.Store) problem.Source {
			return problem.Source{Name: subject, Check: volume.Problems, Interval: 5 * time.Minute}
		}
	case s.DistributionRoot != "":
		e.Problems = func(*images.Store) problem.Source {
			return problem.Source{Name: subject, Check: volume.CacheProblems, Interval: 5 * time.Minute}
		}
	case hasImageDefaults(s):
		e.Problems = func(store *images.Store) problem.Source {
			check := func(ctx context.Context) ([]problem.Problem, error) { return volume.UnusedProblems(ctx, store) }
			return problem.Source{Name: subject, Check: check, Interval: 5 * time.Minute}
		}
	}
	return e, nil
}
