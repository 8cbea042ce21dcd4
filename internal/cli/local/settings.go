package local

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
)

// Flags are the flags that select the storage of a command.
type Flags struct {
	Config string
	Data   string
	Given  func(flag string) bool
	// Mirror holds the upstreams of "serve --mirror". It is nil without that flag.
	Mirror []string
	// installed is true if UseInstalled has set the field Config to InstalledConfig.
	installed bool
	// LookupFor is the command for which Load looks for ConfigFile, or nil.
	LookupFor *cobra.Command
	// UnappliedRetention holds the retention rules of a ConfigFile that Load has found.
	UnappliedRetention []policy.Retention
}

// ConfigUsage is the help text of --config.
const ConfigUsage = "configuration `file`, in the YAML format of CNCF Distribution"

// Add defines --config and --data.
func (f *Flags) Add(flags *pflag.FlagSet) {
	cli.PathVar(flags, &f.Config, "config", "", ConfigUsage)
	cli.PathVar(flags, &f.Data, "data", config.DefaultData, "data `directory` of the embedded node, without --config")
	f.Given = flags.Changed
}

// InstalledConfig is the path of the configuration file that the deb and RPM packages install for
// their service. Tests and the compat image change it.
var InstalledConfig = "/etc/elliptics-registry/config.yml"

// ConfigFile is the file that "init" writes if the program is not installed from a package.
const ConfigFile = "config.yml"

// FindConfig returns InstalledConfig or else ConfigFile, or "" if neither exists. It is for
// commands that cannot work without a configuration.
func FindConfig() string {
	for _, file := range []string{InstalledConfig, ConfigFile} {
		if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
			return file
		}
	}
	return ""
}

// FindInstalled selects InstalledConfig as the configuration file if that file exists and no other
// store is selected. Another store is selected if --config, --data, or an environment variable
// names one, or if the default data directory holds one.
func (f *Flags) FindInstalled() {
	hasVariable := os.Getenv(DirectoryVariable) != "" && !compat.Container.IsCompatImage()
	if f.Given("config") || f.Given("data") || hasVariable {
		return
	}
	if groups, err := node.Groups(f.Data); err != nil || len(groups) > 0 {
		return
	}
	if _, err := os.Stat(InstalledConfig); err == nil {
		f.UseInstalled()
	}
}

// UseInstalled selects InstalledConfig as the configuration file.
func (f *Flags) UseInstalled() {
	f.Config = InstalledConfig
	f.installed = true
}

// DirectoryVariable is the environment variable that sets the data directory of a registry that has
// no configuration file.
const DirectoryVariable = "REGISTRY_STORAGE_ELLIPTICS_EMBEDDED"

// Load returns the settings that the flags select. The registry need not exist yet. All errors are
// usage errors.
func (f *Flags) Load() (*config.Settings, error) {
	loadDefault, loadFile := config.Default, LoadConfig
	if f.Mirror != nil {
		loadDefault = func(dir string) (*config.Settings, error) { return config.LoadCache("", dir, f.Mirror) }
		loadFile = func(file string) (*config.Settings, error) { return config.LoadCache(file, "", f.Mirror) }
	}
	load, from := loadDefault, ""
	switch {
	case f.Given("config") && f.Given("data"):
		return nil, cli.Usagef("--config and --data cannot be combined: the data directory is storage.elliptics.embedded in the configuration")
	case f.Given("config") || f.installed:
		load, from = loadFile, f.Config
	case f.Given("data"):
		from = f.Data
	}
	settings, err := load(from)
	if err != nil {
		return nil, cli.UsageError{Err: ExplainPermission(err)}
	}
	if from == "" && f.LookupFor != nil {
		return f.withLocalConfig(settings), nil
	}
	return settings, nil
}

// LoadExisting loads the settings, and fails if the data directory holds no store yet. It is for
// commands that need existing data.
func (f *Flags) LoadExisting() (*config.Settings, error) {
	f.FindInstalled()
	settings, err := f.Load()
	if err != nil {
		return nil, err
	}
	return settings, CheckStore(settings.Storage)
}

// LoadFor loads the settings of an existing registry for a command that writes a report. It first
// checks that the report file can be written.
func (f *Flags) LoadFor(report *cli.ReportFlags) (*config.Settings, error) {
	if err := report.Check(); err != nil {
		return nil, err
	}
	return f.LoadExisting()
}

// CheckStore returns an error if the data directory is missing or lacks one of the configured
// Elliptics groups. It does nothing if the storage is on external nodes.
func CheckStore(p config.Parameters) error {
	if p.Embedded == "" {
		return nil
	}
	wayOut := cmp.Or(SuggestConfigFile(p), "give the --data or --config of an existing registry")
	if _, err := os.Stat(p.Embedded); errors.Is(err, fs.ErrPermission) {
		return ExplainPermission(err)
	} else if err != nil {
		return cli.Usagef("no registry data: %w; %s", err, wayOut)
	}
	there, err := node.Groups(p.Embedded)
	if err != nil {
		return ExplainPermission(err)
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

// LoadConfig loads a configuration file. acceptDistribution changes it.
var LoadConfig = loadWithServiceKey

// LoadWithoutURL loads the settings of an existing local registry for a command that also takes a
// URL. If it finds no registry, and neither --config nor --data was given, the error suggests
// passing the URL of a remote registry.
func (f *Flags) LoadWithoutURL() (*config.Settings, error) {
	settings, err := f.LoadExisting()
	if errors.Is(err, fs.ErrNotExist) && !f.Given("config") && !f.Given("data") {
		return nil, cli.Usagef("%w, or give its URL as the first argument", err)
	}
	return settings, err
}
