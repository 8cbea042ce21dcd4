package local

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
)

// AddWithLookup is like Add, and also lets the command find the file that "init" has written.
func (f *Flags) AddWithLookup(cmd *cobra.Command) {
	f.Add(cmd.Flags())
	f.LookupFor = cmd
}

// withLocalConfig returns the settings of ConfigFile if that file is valid and names the same data
// directory as the defaults. Otherwise it returns the defaults.
//
// The registry may run with another file, so this one must not let a command delete more. It lifts
// none of the recorded protections, and its retention rules are set aside.
func (f *Flags) withLocalConfig(defaults *config.Settings) *config.Settings {
	if os.Getenv(DirectoryVariable) != "" { // The variable would make every file match.
		return defaults
	}
	found, err := LoadConfig(ConfigFile)
	if err != nil || !isSameDirectory(found.Storage.Embedded, defaults.Storage.Embedded) {
		// The user might otherwise mistake a leftover directory for the installed registry.
		isSetUp := Exists(InstalledConfig) && !IsDefaultConfig(InstalledConfig)
		if isSetUp && defaults.Storage.Embedded != "" {
			f.announce("using " + config.DefaultData + "; for the installed registry, add --config " + InstalledConfig)
		}
		return defaults
	}
	if registry.ApplyProtections(defaults) != nil {
		return defaults // OpenTool reports the error.
	}
	found.Policy.Immutable = slices.Concat(defaults.Policy.Immutable, found.Policy.Immutable)
	if len(defaults.Policy.Quotas) > 0 {
		found.Policy.Quotas = defaults.Policy.Quotas
	}
	found.Storage.KeepDeleted = defaults.Storage.KeepDeleted
	f.UnappliedRetention = found.Policy.Retention
	found.Policy.Retention = defaults.Policy.Retention // The environment may set rules.

	f.announce("using ./" + ConfigFile)
	if _, err := OpenAudit(found); err != nil {
		f.LookupFor.PrintErrln("warning: this command cannot write the audit log:", cli.Printable(err.Error()))
		found.Config.Log.Audit = ""
	}
	return found
}

// Found is a registry in the working directory.
type Found struct {
	Path string // of its data directory, or of its configuration
	Flag string // selects it, such as "--config config.yml"
	URL  string // its http.host, or ""
}

// InWorkingDirectory returns the registry that a command without flags would find in the working
// directory. ok is false if there is none, or if another local registry takes precedence.
func InWorkingDirectory() (found Found, ok bool) {
	if os.Getenv(DirectoryVariable) != "" {
		return found, false
	}
	groups, err := node.Groups(config.DefaultData)
	hasStore := len(groups) > 0 || (err != nil && Exists(config.DefaultData))
	if !hasStore && Exists(InstalledConfig) {
		return found, false
	}
	settings, err := LoadConfig(ConfigFile)
	isStoreConfigured := err == nil && isSameDirectory(settings.Storage.Embedded, config.DefaultData)
	if (hasStore && !isStoreConfigured) || !Exists(ConfigFile) {
		return Found{Path: config.DefaultData, Flag: "--data " + config.DefaultData}, Exists(config.DefaultData)
	}
	found = Found{Path: "./" + ConfigFile, Flag: "--config " + ConfigFile}
	if err == nil {
		found.URL = settings.Config.HTTP.Host
	}
	return found, true
}

// SuggestConfigFile returns the advice to use ConfigFile, for a command that has found no registry
// in the default data directory. It returns "" if p has another directory, or if that file would
// not help.
func SuggestConfigFile(p config.Parameters) string {
	if !isSameDirectory(p.Embedded, config.DefaultData) || !Exists(ConfigFile) {
		return ""
	}
	if found, err := LoadConfig(ConfigFile); err == nil && isSameDirectory(found.Storage.Embedded, p.Embedded) {
		return ""
	}
	return "for the registry of ./" + ConfigFile + ", add --config " + ConfigFile
}

// CheckForgottenConfig refuses to serve a data directory without a file and without logins, if
// ConfigFile has logins for it. The store's marker misses this until the first start with that
// file, as after an import, or after the loss of the directory.
func CheckForgottenConfig(s *config.Settings) error {
	// DirectoryVariable would make every file match.
	if s.File != "" || s.HasLogins() || s.AuthNone.InVariable || os.Getenv(DirectoryVariable) != "" {
		return nil
	}
	found, err := LoadConfig(ConfigFile)
	isForgotten := err == nil && found.HasLogins() && isSameDirectory(found.Storage.Embedded, s.Storage.Embedded)
	if !isForgotten {
		return nil
	}
	return cli.Usagef("./%s has logins for %s, but is not in use; add --config %[1]s, or open the store to everyone with REGISTRY_AUTH=none", ConfigFile, s.Storage.Embedded)
}

// announce prints a line to standard error, unless the command runs with --quiet.
func (f *Flags) announce(line string) {
	if quiet, _ := f.LookupFor.Flags().GetBool("quiet"); !quiet {
		f.LookupFor.PrintErrln(line)
	}
}

// isSameDirectory reports whether two paths name one directory, which need not exist yet.
func isSameDirectory(a, b string) bool {
	if a == "" || b == "" {
		return false
	}
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	if errA == nil && errB == nil {
		return os.SameFile(infoA, infoB)
	}
	a, errA = filepath.Abs(a)
	b, errB = filepath.Abs(b)
	return errA == nil && errB == nil && a == b
}
