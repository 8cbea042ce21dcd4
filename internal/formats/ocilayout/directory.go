package ocilayout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// directory implements the interface files for a directory tree.
type directory string

func (d directory) open(name string) (io.ReadCloser, int64, error) {
	name = filepath.Join(string(d), filepath.FromSlash(name))
	info, err := os.Stat(name)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() { // opening a named pipe could block forever
		return nil, 0, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	return f, info.Size(), err
}

func (d directory) layouts(ctx context.Context) (found []string, err error) {
	top := string(d)
	err = filepath.WalkDir(top, func(p string, e fs.DirEntry, err error) error {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, fs.ErrNotExist) && p != top: // A registry that serves these layouts may have removed the entry.
			return nil
		case err != nil:
			return err
		case !e.IsDir():
			return nil
		case isHidden(e.Name()) && p != top:
			return fs.SkipDir
		}
		has := func(dir, name string) bool { _, err := os.Lstat(filepath.Join(dir, name)); return err == nil }
		if e.Name() == blobsDir && p != top && has(filepath.Dir(p), layoutFile) {
			return fs.SkipDir
		}
		if has(p, layoutFile) {
			name, err := filepath.Rel(top, p)
			if err != nil {
				return err
			}
			found = append(found, filepath.ToSlash(name))
		}
		return nil
	})
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; run this command as the owner, or as root", err)
	}
	return found, err
}

// isHidden reports whether a path component starts with a dot, and so cannot be part of a
// repository name. For example, zot keeps unfinished copies of upstream images in .sync.
func isHidden(part string) bool { return len(part) > 1 && part[0] == '.' }

func (directory) Close() error { return nil }
