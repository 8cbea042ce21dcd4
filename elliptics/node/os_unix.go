//go:build unix

package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
)

// syncDir syncs a directory, which makes the creation, renaming, and removal of its files durable.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(fsync.File(dir), dir.Close())
}

// withOwner extends a permission error with the user that runs this process, and the owner of the
// inaccessible file. It prints numeric IDs, because users in a container may have no names.
//
// If the error names no file, withOwner reports the owner of dir. If the file does not exist, it
// reports the owner of the nearest parent that does.
func withOwner(dir string, user int, err error) error {
	if !errors.Is(err, fs.ErrPermission) || user == 0 {
		return err
	}
	if file, ok := errors.AsType[*fs.PathError](err); ok && file.Path != "" {
		dir = file.Path
	}
	for at := filepath.Clean(dir); ; at = filepath.Dir(at) {
		info, statErr := os.Stat(at)
		if statErr != nil {
			if at == filepath.Dir(at) {
				return err
			}
			continue
		}
		owner, ok := info.Sys().(*syscall.Stat_t)
		if !ok {
			return err
		}
		return fmt.Errorf("%w: this program runs as user %d, and %s (%s) belongs to user %d", err, user, at, info.Mode(), owner.Uid)
	}
}

// keepOwner changes the owner of the files that root has created in dir to the user who owns dir,
// because that user could not open them otherwise. It does nothing unless the process runs as root.
// It ignores errors, because the node reports any inaccessible file when it next starts.
func keepOwner(dir string) {
	if os.Geteuid() != 0 {
		return
	}
	// The owner may be hostile, so never follow a link out of dir.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer func() { _ = root.Close() }()
	info, err := root.Stat(".")
	if err != nil {
		return
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return
	}
	_ = fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		info, err := root.Lstat(path)
		if err != nil {
			return nil
		}
		s, ok := info.Sys().(*syscall.Stat_t)
		if ok && s.Uid == 0 && (info.IsDir() || info.Mode().IsRegular() && s.Nlink == 1) {
			_ = root.Lchown(path, int(owner.Uid), int(owner.Gid))
		}
		return nil
	})
}
