package servecmd

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

// markerFile is the value of --remember: the path of a file that is used to detect an unmounted
// data disk. An empty mount point looks like a new data directory, so the program would otherwise
// start with an empty store.
//
// The marker file lives on another disk. Once the data directory holds a store, the program writes
// the directory's path to the marker file. It refuses to start if it later finds that directory
// empty.
type markerFile string

func (m *markerFile) add(flags *pflag.FlagSet) {
	cli.PathVar(flags, (*string)(m), "remember", "", "marker `file` on another disk; refuse to start if the data directory is unexpectedly empty, as when its disk is not mounted")
}

// defaultMarkers returns two marker files in the user's state directory for a configured registry
// with logins. One is named after the data directory, and the other after the configuration file.
// Both are "" if the state directory is not writable, or if an empty data directory is normal.
func defaultMarkers(s *config.Settings) (ofData, ofConfig markerFile) {
	if s.File == "" || s.Storage.Embedded == "" || !s.HasLogins() || isRefilled(s) {
		return "", ""
	}
	state := datadir.UserState()
	if state == "" {
		return "", ""
	}
	dir, data := local.Absolute(state), local.Absolute(s.Storage.Embedded)
	// A marker inside the data directory would vanish with it.
	if strings.HasPrefix(dir, data+string(filepath.Separator)) || !isWritable(dir) {
		return "", ""
	}
	named := func(prefix, path string) markerFile {
		return markerFile(filepath.Join(dir, prefix+digest.FromString(path).Encoded()[:16]))
	}
	return named("data-", data), named("config-", local.Absolute(s.File))
}

// isRefilled reports whether a bucket, a cluster, Distribution's files, or a cache's upstreams fill
// an empty data directory. No upstream brings back pushed images, accounts, or teams.
func isRefilled(s *config.Settings) bool {
	c := s.Config
	isOnlyCache := (c.Mirror.Only || c.Proxy.RemoteURL != "") && c.Auth.Accounts == nil && !s.Policy.Access.HasTeams()
	return isOnlyCache || c.Bucket.URL != "" || len(s.Storage.Cluster) > 0 || s.DistributionRoot != ""
}

// isWritable creates a directory if necessary, and reports whether files can be created in it.
func isWritable(dir string) bool {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return false
	}
	probe, err := os.MkdirTemp(dir, "probe-")
	return err == nil && os.Remove(probe) == nil
}

// Check returns an error if the data directory dir holds no store, although the marker file records
// that it once did. That usually means that the data disk is not mounted.
//
// If dir holds no store and the marker file names another directory, Check returns that directory.
// This is not an error, because it may be a deliberate fresh start.
func (m markerFile) Check(dir string) (previous string, err error) {
	previous, isIncomplete, err := m.readIfEmpty(dir)
	if err != nil {
		return "", err
	}
	if isIncomplete || (previous != "" && previous == local.Absolute(dir)) {
		return "", fmt.Errorf("%s held a store before, but is now empty: mount its disk or restore it; for a new, empty store, or to recover from a bucket, remove %s", dir, m)
	}
	return previous, nil
}

// readIfEmpty returns the directory that the marker file names, unless dir holds a store. Only a
// store's start creates the file, and a crash or a full disk may leave it incomplete.
func (m markerFile) readIfEmpty(dir string) (previous string, isIncomplete bool, _ error) {
	if m == "" || dir == "" || m.isSpecial() {
		return "", false, nil
	}
	groups, err := node.Groups(dir)
	if err != nil || len(groups) > 0 {
		return "", false, nil //nolint:nilerr // Opening the store reports the error later.
	}
	known, err := os.ReadFile(string(m))
	if os.IsNotExist(err) {
		return "", false, nil
	}
	if err != nil {
		return "", false, fmt.Errorf("cannot read the marker file: %w; correct that, or remove it for a new, empty store", err)
	}
	return strings.TrimSpace(string(known)), !strings.HasSuffix(string(known), "\n"), nil
}

// isSpecial reports whether the marker file is a device, which turns the check off, or a named
// pipe, which would block the start.
func (m markerFile) isSpecial() bool {
	info, err := os.Stat(string(m))
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}

// CheckMove returns an error if the data directory dir holds no store, and the marker file names
// another directory. That usually means that the path was mistyped after a move.
func (m markerFile) CheckMove(dir string) error {
	previous, isIncomplete, err := m.readIfEmpty(dir)
	switch {
	case err != nil:
		return err
	case isIncomplete:
		previous = "another directory"
	case previous == "" || previous == local.Absolute(dir):
		return nil // The directory's own marker file decides, so one removal permits a fresh start.
	}
	return fmt.Errorf("%s holds no store, but this configuration last used %s: if you have moved the data, correct the path; for a new, empty store, remove %s", dir, previous, m)
}

// warnOfEmptyStart logs the directory that markerFile.Check has returned, if there is one.
func warnOfEmptyStart(dir, previous string, log *slog.Logger) {
	if previous != "" {
		log.Warn("the data directory has a new path, and is empty; if you have moved the data, stop, and correct the path", "directory", dir, "previous", previous)
	}
}

// Write records the path of the data directory in the marker file. Call it only after a store
// exists in dir.
func (m markerFile) Write(dir string, log *slog.Logger) {
	if m == "" || dir == "" || m.isSpecial() {
		return
	}
	line := local.Absolute(dir) + "\n"
	if known, err := os.ReadFile(string(m)); err == nil && string(known) == line {
		return
	}
	if err := os.WriteFile(string(m), []byte(line), 0o600); err != nil {
		log.Warn("cannot write the marker file; the next start will not detect an unmounted data directory", "error", err)
	}
}
