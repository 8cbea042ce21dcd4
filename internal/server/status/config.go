package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// The checks in this file report a configuration that does not have the intended effect. Such a
// failure produces no error.

var (
	restartNeeded    = problem.Define("config-restart-needed", problem.Warning)
	reloadNeeded     = problem.Define("config-reload-needed", problem.Warning)
	configUnusable   = problem.Define("config-file-unusable", problem.Warning)
	configWarning    = problem.Define("config-warning", problem.Notice)
	configReadOnly   = problem.Define("config-read-only", problem.Notice)
	directoryMissing = problem.Define("storage-directory-missing", problem.Critical)
	filesMissing     = problem.Define("storage-files-missing", problem.Critical)
)

// configFileProblems compares the configuration file with the settings that are in effect.
func (m *Monitor) configFileProblems(context.Context) ([]problem.Problem, error) {
	loaded := m.loaded.Load()
	// The last reload stands in for a file that cannot be compared.
	var reloaded []problem.Problem
	if keys := m.settings.NeedRestart(loaded); len(keys) > 0 {
		reloaded = append(reloaded, pendingRestart(keys))
	}
	if failed := m.failedReloads.Load(); m.settings.File == "" || failed != nil && len(*failed) > 0 {
		return reloaded, nil
	}
	if _, err := os.Stat(m.settings.File); err != nil {
		return append(reloaded, missingConfig(m.settings.File, err)), nil
	}
	if isPipe(m.settings.File) {
		return reloaded, nil // A pipe cannot be read twice.
	}
	list := m.compareConfigFile(loaded)
	if m.isFreshlyEdited(m.settings.File) || slices.ContainsFunc(loaded.Config.Signatures, func(a config.Authority) bool { return m.isFreshlyEdited(a.File) }) {
		for i := range list {
			if len(reloaded) == 0 || list[i].Code != restartNeeded.Code {
				list[i] = list[i].AsNotice()
			}
		}
	}
	return list, nil
}

// isFreshlyEdited reports whether a file has just been saved. Its author is probably about to apply
// it.
func (m *Monitor) isFreshlyEdited(file string) bool {
	info, err := os.Stat(file)
	return err == nil && time.Since(info.ModTime()).Abs() < m.Grace.Edit
}

// missingConfig reports a configuration file that is gone. That is only a notice for a descriptor
// or a temporary file, which a script may have removed on purpose.
func missingConfig(file string, err error) problem.Problem {
	if dir := filepath.Dir(file); dir == filepath.Clean(os.TempDir()) || filepath.Base(dir) == "fd" {
		return unusableConfig(err).AsNotice()
	}
	return unusableConfig(err).Dismissible(file)
}

// compareConfigFile reports how the configuration file, and the keys and CAs that it names, differ
// from the loaded settings.
func (m *Monitor) compareConfigFile(loaded *config.Settings) (list []problem.Problem) {
	written, err := m.settings.Reread()
	if err != nil {
		return []problem.Problem{unusableConfig(err)}
	}
	trust, _, err := options.TrustStore(written.Config)
	if err := cmp.Or(err, options.CheckCAs(written.Config)); err != nil {
		return []problem.Problem{unusableConfig(err)}
	}
	if keys := m.settings.NeedRestart(written); len(keys) > 0 {
		list = append(list, pendingRestart(keys))
	}
	keys := loaded.NeedReload(written)
	if len(keys) == 0 && trust.Digest() != m.registry.PullRules.Trust().Digest() {
		keys = []string{"the files of signatures"}
	}
	if len(keys) == 0 {
		return list
	}
	return append(list, reloadNeeded.New("These changes are not in effect: "+problem.Examples(keys),
		"If they are intended, "+problem.IfReloadable("reload the registry with SIGHUP", "restart the registry")+
			". Otherwise, undo them: an old copy of a file can bring back revoked rights and keys."))
}

func unusableConfig(err error) problem.Problem {
	return configUnusable.New("The registry could not start again: "+err.Error(), `Correct the file, and test it with "check-config".`)
}

func pendingRestart(keys []string) problem.Problem {
	return restartNeeded.New("These changed keys take effect only after a restart: "+problem.Examples(keys), restartAdvice)
}

const restartAdvice = `If the changes are intended, test them with "check-config", and restart the registry, one machine at a time. Otherwise, undo them.`

// NoticeWarnings describes the entries of status.notices that have no effect. They are not errors,
// because another version of the registry may know their codes.
func NoticeWarnings(c *config.Config) (warnings []string) {
	for _, code := range c.Status.Notices {
		if !slices.Contains(problem.Kinds(), problem.Kind{Code: code, Severity: problem.Warning}) {
			warnings = append(warnings, fmt.Sprintf("status.notices: %q is not the code of a warning; see docs/reference/problems.md", code))
		}
	}
	return warnings
}

// configNotices reports the settings that are doubtful, but may be deliberate.
func (m *Monitor) configNotices(context.Context) (list []problem.Problem, _ error) {
	loaded := m.loaded.Load()
	// A tolerated mistake can be harmless, so it must not change the exit status after an upgrade.
	if warnings := slices.Concat(loaded.Tolerated, loaded.Warnings, NoticeWarnings(loaded.Config)); len(warnings) > 0 {
		list = append(list, configWarning.New("The configuration had warnings when it was loaded: "+problem.Examples(warnings),
			`Correct what "check-config" lists, and reload the registry.`))
	}
	scanners := clientsOf(loaded.Policy.Access, func(r *policy.AccessRule) []string { return r.Scan })
	if len(loaded.Policy.Pull) > 0 && slices.Contains(scanners, "users") {
		list = append(list, configWarning.New("An access rule grants scan to all users, which exempts them from the pull rules.",
			"Grant scan only to the scanner, and reload the registry."))
	}
	if len(loaded.RuleOverrides) > 0 {
		list = append(list, configWarning.New("These environment variables replace rules of the configuration file: "+problem.Examples(loaded.RuleOverrides),
			"If the file's rules should apply, unset the variables, and restart the registry. Otherwise, remove those rules from the file."))
	}
	if options.ReadOnly(m.config) {
		origin := m.settings.InFile(errors.New("storage.maintenance.readonly.enabled"))
		list = append(list, configReadOnly.New("The registry is read-only, and refuses pushes, because of "+origin.Error(),
			"To accept pushes, turn that setting off, and restart the registry."))
	}
	for _, r := range m.config.Mirror.Registries {
		if r.Delay > 0 && m.registry.Authorizer != nil {
			list = append(list, mirror.BypassNotices(loaded.Policy.Access, r.Name)...)
		}
	}
	return list, nil
}

// newDirectoryCheck returns a check that the data directory and its data files are still the ones
// that were opened. After their removal, the registry keeps serving from the open files, and loses
// them when it stops.
func (m *Monitor) newDirectoryCheck() func(context.Context) ([]problem.Problem, error) {
	dir := m.settings.Storage.Embedded
	opened, _ := os.Stat(dir) // It is nil if the registry has no data directory.
	return func(context.Context) ([]problem.Problem, error) {
		// On a dead mount, the files only seem to be missing, and storageProblems has the remedy.
		if opened == nil || m.storage.HasDeadMount() {
			return nil, nil
		}
		ofFiles := m.dataFileProblems()
		now, err := os.Stat(dir)
		if err == nil && os.SameFile(opened, now) {
			return ofFiles, nil
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		return []problem.Problem{directoryMissing.New(fmt.Sprintf("The data directory %s was moved, removed, or replaced while the registry runs.", dir),
			"Move the directory back, or mount its disk again. If it is gone, first copy the images to another registry, "+
				"then start this one with an empty directory, and import them.")}, nil
	}
}

// dataFileProblems reports the data files that exist only as long as this process keeps them open.
func (m *Monitor) dataFileProblems() []problem.Problem {
	files := m.registry.FindUnlinked()
	if len(files) == 0 {
		return nil
	}
	const save = `Do not stop or restart the registry yet. If the files were moved, move them back. Otherwise, stop any pushes, and run "export DIRECTORY" here. ` +
		`If that fails, copy the tagged images with "import URL --data NEW-DIRECTORY", and export them from there. Once the images are saved, `
	rebuild := `stop the registry, move its data directory aside, start it (with --restore if it has a bucket), and import the saved images, with --tokens to keep the tokens.`
	if m.storage.Cluster != nil {
		rebuild = `stop this machine, move its data directory aside, and start it again. If most machines have this problem, ` +
			`import the saved images into a new cluster instead.`
	}
	return []problem.Problem{filesMissing.New("Data files were removed or replaced while the registry runs, so a restart loses their content: "+problem.Examples(files), save+rebuild)}
}

var reloadFailed = problem.Define("config-reload-failed", problem.Warning)

// SetReloadErrors records the errors of the last reload, by the name of the component.
func (m *Monitor) SetReloadErrors(errs map[string]error) {
	var list []problem.Problem
	for name, err := range errs {
		list = append(list, reloadFailed.New(fmt.Sprintf("The reload of %s failed, so the previous settings still apply: %v", name, err),
			"Correct the error, and "+problem.IfReloadable("reload the registry again with SIGHUP.", "restart the registry.")))
	}
	m.failedReloads.Store(&list)
}

// reloadProblems reports a problem for each component, such as the configuration, that the last
// call of Reload failed to reload.
func (m *Monitor) reloadProblems(context.Context) ([]problem.Problem, error) {
	if problems := m.failedReloads.Load(); problems != nil {
		return *problems, nil
	}
	return nil, nil
}
