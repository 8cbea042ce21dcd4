package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Groups returns, in ascending order, the groups that a data directory has or once had. It returns
// no groups if the directory does not exist or was never used. It returns an error if dir is the
// directory of a single group or of a dnet_ioserv. Groups changes no files.
func Groups(dir string) ([]uint32, error) {
	held, err := readGroups(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, withOwner(dir, os.Geteuid(), err)
	}
	groups := slices.Concat(held.existing, held.listed)
	if _, err := os.Stat(filepath.Join(dir, idsFile)); err == nil && len(groups) == 0 {
		if !isGroupFolder(dir) {
			return nil, fmt.Errorf("node: %s has the files of a dnet_ioserv, which this program cannot read; "+
				"start a node of the same group on an empty directory, and wait until it is backfilled from the other groups", dir)
		}
		return nil, fmt.Errorf("node: %s is the folder of a group; the data directory is %s", dir, filepath.Join(dir, ".."))
	}
	slices.Sort(groups)
	return slices.Compact(groups), nil
}

// isGroupFolder reports whether dir is a group directory of this package, rather than a directory
// of dnet_ioserv. Both kinds can contain a file named "ids", so isGroupFolder looks for the name
// prefix "group-" or for the engine's segment files.
func isGroupFolder(dir string) bool {
	abs, _ := filepath.Abs(dir) // If Abs fails, the check for segment files below still works.
	files, _ := os.ReadDir(dir)
	return strings.HasPrefix(filepath.Base(abs), "group-") || slices.ContainsFunc(files, func(f fs.DirEntry) bool { return filepath.Ext(f.Name()) == ".seg" })
}

// InUse returns the *InUseError that OpenDir would return, or nil if no node is running on dir. It
// creates nothing and leaves nothing locked, so like Running, it finds only a node whose lock it
// shares. If dir is the directory of one group rather than a whole data directory, InUse returns an
// error of another type that says so.
func InUse(dir string) error {
	// Reject the directory of a single group before testing the lock. A running node locks the
	// directories of its groups too, so such a directory would look like a data directory that is
	// in use.
	if _, err := Groups(dir); err != nil {
		return err
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("node: data directory %s: %w", dir, err)
	}
	remote, running, err := Running(abs)
	if err != nil {
		return err
	}
	if !running {
		return nil
	}
	a, _ := readAnnouncement(abs)
	return &InUseError{Dir: abs, Remote: remote, PID: a.PID}
}
