package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// settingsFlags are the flags that select the storage of a command.
type settingsFlags struct {
	config string
	data   string
	given  func(flag string) bool
	// installed is true if findInstalled has set the field config to installedConfig.
	installed bool
	// lookupFor is the command for which load looks for localConfig, or nil.
	lookupFor *cobra.Command
	// unappliedRetention holds the retention rules of a localConfig that load has found.
	unappliedRetention []policy.Retention
}

const configUsage = "configuration `file`, in the YAML format of CNCF Distribution"

func (f *settingsFlags) add(flags *pflag.FlagSet) {
	pathVar(flags, &f.config, "config", "", configUsage)
	pathVar(flags, &f.data, "data", config.DefaultData, "data `directory` of the embedded node, without --config")
	f.given = flags.Changed
}

// installedConfig is the path of the configuration file that the deb and RPM packages install for
// their service. Tests and the compat image change it.
var installedConfig = "/etc/elliptics-registry/config.yml"

// localConfig is the file that "init" writes if the program is not installed from a package.
const localConfig = "config.yml"

// findConfig returns installedConfig or else localConfig, or "" if neither exists. It is for
// commands that cannot work without a configuration.
func findConfig() string {
	for _, file := range []string{installedConfig, localConfig} {
		if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
			return file
		}
	}
	return ""
}

// findInstalled selects installedConfig as the configuration file if that file exists and no other
// store is selected. Another store is selected if --config, --data, or an environment variable
// names one, or if the default data directory holds one.
func (f *settingsFlags) findInstalled() {
	hasVariable := os.Getenv(directoryVariable) != "" && !compat.Container.IsCompatImage()
	if f.given("config") || f.given("data") || hasVariable {
		return
	}
	if groups, err := node.Groups(f.data); err != nil || len(groups) > 0 {
		return
	}
	if _, err := os.Stat(installedConfig); err == nil {
		f.config, f.installed = installedConfig, true
	}
}

// directoryVariable is the environment variable that sets the data directory of a registry that has
// no configuration file.
const directoryVariable = "REGISTRY_STORAGE_ELLIPTICS_EMBEDDED"

func (f *settingsFlags) load() (*config.Settings, error) {
	load, from := config.Default, ""
	switch {
	case f.given("config") && f.given("data"):
		return nil, cli.Usagef("--config and --data cannot be combined: the data directory is storage.elliptics.embedded in the configuration")
	case f.given("config") || f.installed:
		load, from = loadConfig, f.config
	case f.given("data"):
		from = f.data
	}
	settings, err := load(from)
	if err != nil {
		return nil, cli.UsageError{Err: explainPermission(err)}
	}
	if from == "" && f.lookupFor != nil {
		return f.withLocalConfig(settings), nil
	}
	return settings, nil
}

// loadExisting loads the settings, and fails if the data directory holds no store yet. It is for
// commands that need existing data.
func (f *settingsFlags) loadExisting() (*config.Settings, error) {
	f.findInstalled()
	settings, err := f.load()
	if err != nil {
		return nil, err
	}
	return settings, checkStore(settings.Storage)
}

// loadFor loads the settings of an existing registry for a command that writes a report. It first
// checks that the report file can be written.
func (f *settingsFlags) loadFor(report *cli.ReportFlags) (*config.Settings, error) {
	if err := report.Check(); err != nil {
		return nil, err
	}
	return f.loadExisting()
}

// checkStore returns an error if the data directory is missing or lacks one of the configured
// Elliptics groups. It does nothing if the storage is on external nodes.
func checkStore(p config.Parameters) error {
	if p.Embedded == "" {
		return nil
	}
	const wayOut = "give the --data or --config of an existing registry"
	if _, err := os.Stat(p.Embedded); errors.Is(err, fs.ErrPermission) {
		return explainPermission(err)
	} else if err != nil {
		return cli.Usagef("no registry data: %w; %s", err, wayOut)
	}
	there, err := node.Groups(p.Embedded)
	if err != nil {
		return explainPermission(err)
	}
	if len(there) == 0 {
		return cli.Usagef("no registry data in %s; %s", p.Embedded, wayOut)
	}
	for _, g := range p.Groups {
		if !slices.Contains(there, g) {
			return cli.Usagef("%s has groups %[3]v, but not group %[2]d: correct storage.elliptics.groups, or create the group with serve", p.Embedded, g, there)
		}
	}
	return nil
}

// openTool opens the registry's storage for a maintenance command, and starts logging with the
// registry's log settings. If the settings come from no file, it adds the protections that the
// registry has recorded in its data directory.
func openTool(cmd *cobra.Command, settings *config.Settings) (*backend.Storage, *slog.Logger, error) {
	log, err := startToolLog(cmd, settings.Config.Log)
	if err != nil {
		return nil, nil, err
	}
	if err := registry.ApplyProtections(settings); err != nil && !onlyReads(cmd) {
		return nil, nil, explainPermission(err)
	}
	warnWithoutEmbeddedNode(cmd, &settings.Storage, "data")
	storageLog := log
	if settings.Storage.Embedded == "" && settings.Config.Log.Level != "debug" {
		// Drop the storage's warnings, because the command reports unreachable nodes itself.
		storageLog = slog.New(errorsOnly{log.Handler()})
	}
	open := backend.OpenForTool
	if onlyReads(cmd) {
		open = backend.OpenForReading
	}
	s, err := open(cmd.Context(), settings.Storage, storageLog)
	return s, log, explainPermission(err)
}

// onlyReads reports whether a command, with its current flags, changes nothing in the storage. Such
// a command can also read the data directory of a cluster member that is not running.
func onlyReads(cmd *cobra.Command) bool {
	isSet := func(flag string) bool { return cmd.Flag(flag).Value.String() == "true" }
	switch strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ") {
	case "bucket snapshots", "bucket status", "cluster rejoin", "du", "export", "follow status", "history", "ls", "mirror blocked", "token list",
		"user add", "user list":
		return true
	case "fsck":
		return !isSet("repair") && !isSet("rewrite-future")
	case "repair", "scrub":
		return isSet("dry-run")
	}
	return false
}

// explainPermission adds advice to a permission error, which usually means that the data directory
// belongs to another user. It returns other errors unchanged.
func explainPermission(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run this command as root or as the registry's user", err)
	}
	return err
}

// explainFull adds advice to the error of a removal that failed because the disk is full. Removing
// an image first takes more space, because the deletion must be recorded, and the reserve for such
// records is small. Space is freed only later, by garbage collection.
func explainFull(err error) error {
	if errors.Is(err, elliptics.ErrNoSpace) {
		return fmt.Errorf("the disk is full: make room with \"garbage-collect --now\", and run the same command again; on Elliptics groups, %s: %w", kv.RemedyFullServer, err)
	}
	return err
}

// withImages opens the storage and the image store of a registry, passes both to tool, and closes
// the storage afterwards. The registry may be running.
func withImages(cmd *cobra.Command, settings *config.Settings, tool func(*backend.Storage, *images.Store) error) (err error) {
	ctx := cmd.Context()
	s, log, err := openTool(cmd, settings)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(reportUnreachable(s, log, err), s.Close()) }()
	if err := s.WaitForTool(ctx); err != nil {
		return err
	}
	all, err := openImages(ctx, settings, s.Store(), log)
	if err != nil {
		return err
	}
	return tool(s, all)
}

// openImages creates an image store that keeps its data in the given record store. It fails if the
// stored data is not in the current format.
func openImages(ctx context.Context, settings *config.Settings, records *store.Records, log *slog.Logger) (*images.Store, error) {
	if err := upgrade.Check(ctx, records); err != nil {
		return nil, err
	}
	opt, err := options.Images(settings, log)
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	all, err := images.New(records, opt)
	if err == nil {
		// Ignore a failure to attach the bucket, because the store needs the bucket only to read
		// evicted blobs.
		_, _ = attachBucket(settings, all)
	}
	return all, err
}

// withStorage opens the storage of a registry, passes it to tool, and closes it afterwards. The
// registry may be running.
func withStorage(cmd *cobra.Command, settings *config.Settings, tool func(*backend.Storage) error) (err error) {
	s, log, err := openTool(cmd, settings)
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
