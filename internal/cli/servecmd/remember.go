package servecmd

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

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
	cli.PathVar(flags, (*string)(m), "remember", "", "marker `file` on another disk; refuse to start if the store is unexpectedly empty, as when its disk is not mounted")
}

// defaultMarkers returns two marker files in the user's state directory. One is named after the
// data directory, and the other after the configuration file. Each is "" if the registry lacks its
// namesake, or if the state directory is not writable.
func defaultMarkers(s *config.Settings) (ofData, ofConfig markerFile) {
	state := datadir.UserState()
	if state == "" {
		return "", ""
	}
	dir := local.Absolute(state)
	// A marker inside the data directory would vanish with it.
	isInside := s.Storage.Embedded != "" && strings.HasPrefix(dir, local.Absolute(s.Storage.Embedded)+string(filepath.Separator))
	if isInside || !isWritable(dir) {
		return "", ""
	}
	return markerFile(local.DataMarker(s.Storage.Embedded)), markerFile(local.ConfigMarker(s.File))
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
func (m markerFile) Check(dir string) error {
	previous, isIncomplete, err := m.readIfEmpty(dir)
	if err != nil {
		return err
	}
	if isIncomplete || (previous != "" && previous == local.Absolute(dir)) {
		return fmt.Errorf("%s held a store before, but is now empty: mount its disk or restore it; for a new, empty store, or to recover from a bucket, remove %s", dir, m)
	}
	return nil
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

// onGroups takes the place of a directory in the marker file of a store on Elliptics groups.
const onGroups = "Elliptics groups"

// NamesGroups reports whether the marker file records a store on Elliptics groups.
func (m markerFile) NamesGroups() bool {
	if m == "" || m.isSpecial() {
		return false
	}
	known, _ := os.ReadFile(string(m)) // Write warns of a file that is unusable.
	return strings.TrimSpace(string(known)) == onGroups
}

// Write records the path of the data directory in the marker file, or Elliptics groups if dir is
// "". Call it only after a store exists there.
func (m markerFile) Write(dir string, log *slog.Logger) {
	if m == "" || m.isSpecial() {
		return
	}
	line := onGroups + "\n"
	if dir != "" {
		line = local.Absolute(dir) + "\n"
	}
	if known, err := os.ReadFile(string(m)); err == nil && string(known) == line {
		return
	}
	if err := os.WriteFile(string(m), []byte(line), 0o600); err != nil {
		log.Warn("cannot write the marker file; the next start will not detect an unmounted data directory", "error", err)
	}
}
