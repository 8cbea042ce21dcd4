package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/claim"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// openReadOnly opens a data directory on a read-only file system, such as a failing disk or a
// snapshot. It creates a temporary directory with symbolic links to the files. The writes that
// opening requires, such as updating the engine's index, go to the temporary directory.
func openReadOnly(ctx context.Context, path string) (*dataDir, error) {
	locks, err := openLocks(path, os.O_RDONLY)
	if err != nil {
		return nil, fmt.Errorf("node: data directory: %w", err)
	}
	free, err := locks.tryLock(false)
	if err != nil {
		locks.close()
		return nil, fmt.Errorf("node: cannot lock data directory %s: %w", path, err)
	}
	if !free {
		locks.close()
		return nil, &InUseError{Dir: path}
	}
	if err := claim.CheckVacant(ctx, claim.Self(path)); err != nil {
		locks.close()
		return nil, claimError(path, err)
	}
	d := &dataDir{path: path, locks: locks}
	if d.links, err = os.MkdirTemp("", "elliptics-node-"); err == nil {
		err = linkFiles(path, d.links)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("node: data directory %s needs a temporary directory to be opened read-only: %w", path, err), d.close())
	}
	return d, nil
}

// linkFiles recreates a directory tree, with symbolic links in place of files. It skips lock files,
// sockets, and the files with which the engine reserves disk space, because all of those are
// recreated when needed.
func linkFiles(src, dst string) error {
	return filepath.WalkDir(src, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(src, path)
		if err != nil {
			return err
		}
		made := filepath.Join(dst, rel)
		switch {
		case path == src:
			return nil
		case isDir(path) && !e.IsDir(): // a symbolic link to a directory, as for a group on its own disk
			if err := os.Mkdir(made, 0o700); err != nil {
				return err
			}
			target, err := filepath.EvalSymlinks(path)
			if err != nil {
				return err
			}
			return linkFiles(target, made)
		case e.IsDir():
			return os.Mkdir(made, 0o700)
		case !e.Type().IsRegular(), e.Name() == lockFile, strings.HasPrefix(e.Name(), engine.ReservePrefix):
			return nil
		}
		return os.Symlink(path, made)
	})
}
