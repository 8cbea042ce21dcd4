// Package atomicfile replaces small files atomically: it writes a temporary file, syncs it, and
// renames it.
package atomicfile

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
)

// Write replaces the content of the named file with data. Readers see either the old or the new
// content, even after a crash. perm is reduced by the umask. A caller that needs the new content to
// survive a power loss must also sync the directory.
func Write(name string, data []byte, perm os.FileMode) error {
	return write(name, data, perm, func(*os.File) error { return nil })
}

// Replace is like Write for an existing file, and keeps the file's owner, group, and mode. A group
// that the owner cannot assign is lost if it has the same permissions as others, and is an error
// otherwise. Replace also syncs the directory where that is possible.
func Replace(name string, data []byte) error {
	info, err := os.Stat(name)
	if err != nil {
		return err
	}
	err = write(name, data, 0o600, func(f *os.File) error { return errors.Join(copyOwner(f, name, info), f.Chmod(info.Mode().Perm())) })
	if err != nil {
		return err
	}
	if dir, err := os.Open(filepath.Dir(name)); err == nil {
		_ = fsync.File(dir) // Windows cannot sync a directory.
		_ = dir.Close()
	}
	return nil
}

func write(name string, data []byte, perm os.FileMode, setAttributes func(*os.File) error) error {
	f, err := createTemp(name, perm)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = setAttributes(f)
	}
	if err == nil {
		err = fsync.File(f)
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// CheckWritable returns an error if Write cannot create its temporary file next to the named file.
func CheckWritable(name string) error {
	f, err := createTemp(name, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// createTemp creates a temporary file next to the named file, with the mode perm. It does not use
// os.CreateTemp, which always creates files with mode 0600.
func createTemp(name string, perm os.FileMode) (*os.File, error) {
	return os.OpenFile(fmt.Sprintf("%s.%d.tmp", name, rand.Uint32()), os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
}
