package servecmd

import (
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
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

// Check returns an error if the data directory dir holds no store, although the marker file records
// that it once did. That usually means that the data disk is not mounted.
//
// If dir holds no store and the marker file names another directory, Check returns that directory.
// This is not an error, because it may be a deliberate fresh start.
func (m markerFile) Check(dir string) (previous string, err error) {
	if m == "" || dir == "" {
		return "", nil
	}
	groups, err := node.Groups(dir)
	if err != nil || len(groups) > 0 {
		return "", nil //nolint:nilerr // Opening the store reports the error later.
	}
	known, err := os.ReadFile(string(m))
	if err != nil && !os.IsNotExist(err) {
		return "", fmt.Errorf("--remember: %w", err)
	}
	previous = strings.TrimSpace(string(known))
	if previous != local.Absolute(dir) {
		return previous, nil
	}
	return "", fmt.Errorf("%s held a store before, but is now empty: mount its disk or restore it; for a new, empty store, or to recover from a bucket, remove %s", dir, m)
}

// warnOfEmptyStart logs the directory that markerFile.check has returned, if there is one.
func warnOfEmptyStart(dir, previous string, log *slog.Logger) {
	if previous != "" {
		log.Warn("the data directory has a new path, and is empty; if you have moved the data, stop, and correct the path", "directory", dir, "previous", previous)
	}
}

// Write records the path of the data directory in the marker file. Call it only after a store
// exists in dir.
func (m markerFile) Write(dir string, log *slog.Logger) {
	if m == "" || dir == "" {
		return
	}
	line := local.Absolute(dir) + "\n"
	if known, err := os.ReadFile(string(m)); err == nil && string(known) == line {
		return
	}
	if err := os.WriteFile(string(m), []byte(line), 0o600); err != nil {
		log.Warn("cannot write the --remember file; the next start will not detect an unmounted data directory", "error", err)
	}
}
