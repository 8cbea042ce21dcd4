package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// WarnWithoutEmbeddedNode takes the names of flags that apply only to a local data directory. If
// the registry uses external Elliptics nodes instead, it warns about each of these flags that was
// given.
func WarnWithoutEmbeddedNode(cmd *cobra.Command, storage *config.Parameters, flags ...string) {
	for _, name := range flags {
		if storage.Embedded == "" && cli.IsGiven(cmd.Flags(), name) {
			cli.PrintWarning(cmd, fmt.Sprintf("--%s has no effect with storage.elliptics.nodes", name))
		}
	}
}

// OpenTool opens the registry's storage for a maintenance command, and starts logging with the
// registry's log settings. If the settings come from no file, it adds the protections that the
// registry has recorded in its data directory.
func OpenTool(cmd *cobra.Command, settings *config.Settings) (*backend.Storage, *slog.Logger, error) {
	log, err := StartToolLog(cmd, settings.Config.Log)
	if err != nil {
		return nil, nil, err
	}
	if err := registry.ApplyProtections(settings); err != nil && !cli.OnlyReads(cmd) {
		return nil, nil, ExplainPermission(err)
	}
	WarnWithoutEmbeddedNode(cmd, &settings.Storage, "data")
	if err := settings.CheckRules(); err != nil {
		for mistake := range strings.SplitSeq(err.Error(), "\n") {
			cli.PrintWarning(cmd, mistake)
		}
	}
	storageLog := log
	if settings.Storage.Embedded == "" && settings.Config.Log.Level != "debug" {
		// Drop the storage's warnings, because the command reports unreachable nodes itself.
		storageLog = slog.New(errorsOnly{log.Handler()})
	}
	open := backend.OpenForTool
	if cli.OnlyReads(cmd) {
		open = backend.OpenForReading
	}
	s, err := open(cmd.Context(), settings.Storage, storageLog)
	if err == nil && !cli.OnlyReads(cmd) {
		s.Store().Groups().KeepWriterEntry()
	}
	return s, log, ExplainPermission(err)
}

// ExplainPermission adds advice to a permission error, which usually means that the data directory
// belongs to another user. It returns other errors unchanged.
func ExplainPermission(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run this command as root or as the registry's user", err)
	}
	return err
}

// ExplainFull adds advice to the error of a removal that failed because the disk is full. Removing
// an image first takes more space, because the deletion must be recorded, and the reserve for such
// records is small. Space is freed only later, by garbage collection.
func ExplainFull(err error) error {
	if errors.Is(err, elliptics.ErrNoSpace) {
		return fmt.Errorf("the disk is full: make room with \"garbage-collect --now\", and run the same command again; on Elliptics groups, %s: %w", kv.RemedyFullServer, err)
	}
	return err
}

// WithImages opens the storage and the image store of a registry, passes both to tool, and closes
// the storage afterwards. The registry may be running.
func WithImages(cmd *cobra.Command, settings *config.Settings, tool func(*backend.Storage, *images.Store) error) (err error) {
	ctx := cmd.Context()
	s, log, err := OpenTool(cmd, settings)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(reportUnreachable(s, log, err), s.Close()) }()
	if err := s.WaitForTool(ctx); err != nil {
		return err
	}
	if !cli.OnlyReads(cmd) {
		if err := boot.CheckDefaultGroups(ctx, s.Client, settings); err != nil {
			return cli.UsageError{Err: err}
		}
	}
	all, err := OpenImages(ctx, settings, s.Store(), log)
	if err != nil {
		return err
	}
	_ = all.ReadTeamRules(ctx) // A writer tries again, and reports the error.
	defer all.WatchTeamRules()()
	return tool(s, all)
}

// OpenImages creates an image store that keeps its data in the given record store. It fails if the
// stored data is not in the current format.
func OpenImages(ctx context.Context, settings *config.Settings, records *store.Records, log *slog.Logger) (*images.Store, error) {
	if err := upgrade.Check(ctx, records); err != nil {
		return nil, err
	}
	opt, err := options.Images(settings, log)
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	if settings.Policy != nil { // A restore removes the policies.
		opt.Admit = Admission(settings)
	}
	all, err := images.New(records, opt)
	if err == nil {
		// Ignore a failure to attach the bucket, because the store needs the bucket only to read
		// evicted blobs.
		_, _ = AttachBucket(settings, all)
	}
	return all, err
}

// Admission returns the check that keeps a command from adding local images to a public cache.
func Admission(settings *config.Settings) func(repository string) error {
	public := registry.PublicUpstreams(settings)
	return func(repository string) error {
		if err := public.Admit(repository); err != nil {
			return cli.UsageError{Err: err}
		}
		return nil
	}
}

// WithStorage opens the storage of a registry, passes it to tool, and closes it afterwards. The
// registry may be running.
func WithStorage(cmd *cobra.Command, settings *config.Settings, tool func(*backend.Storage) error) (err error) {
	s, log, err := OpenTool(cmd, settings)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(reportUnreachable(s, log, err), s.Close()) }()
	if err := s.WaitForTool(cmd.Context()); err != nil {
		return err
	}
	return tool(s)
}

// reportUnreachable tells the user about unreachable nodes at the end of a command whose result is
// err. If the command failed because of those nodes, the returned error names them. If the command
// succeeded, as it can while a minority of the groups is unreachable, the nodes are only logged as
// a warning.
func reportUnreachable(s *backend.Storage, log *slog.Logger, err error) error {
	if err != nil {
		return s.Explain(err)
	}
	if down := s.Unreachable(); down != nil {
		log.Warn(down.Error())
	}
	return nil
}
