package trail

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Dir is the directory of one machine's trail. Its first file creates it, but never its parent.
type Dir struct {
	Path string
	// IsTemporary is true below the temporary directory, in which other users can create files too.
	IsTemporary bool
}

// IsKept reports whether a registry records a trail.
func IsKept(s *config.Settings) bool { return s.HasLogins() && s.Config.Log.Keep > 0 }

// DirOf returns the directory of a registry's trail.
func DirOf(s *config.Settings) Dir {
	if data := s.Storage.Embedded; data != "" {
		return Dir{Path: filepath.Join(data, "audit")}
	}
	if log := s.Config.Log.Audit; log != "" && log != "stdout" && !strings.HasPrefix(log, "/dev/") && !strings.HasPrefix(log, "/proc/") {
		return Dir{Path: log + ".trail"}
	}
	storage := sha256.Sum256(fmt.Append(nil, s.Storage.Nodes, s.Storage.WithDefaults().Namespace))
	name := fmt.Sprintf("elliptics-registry-audit-%d-%x", os.Geteuid(), storage[:6])
	return Dir{Path: filepath.Join(os.TempDir(), name), IsTemporary: true}
}

// open opens the directory. It fails with fs.ErrNotExist if that has not been created yet.
func (d Dir) open() (*os.Root, error) {
	info, err := os.Lstat(d.Path)
	if err != nil {
		return nil, err
	}
	// Another user could have prepared the directory to read the trail, or planted a link that
	// makes root write elsewhere.
	isSuspect := d.IsTemporary || (os.Geteuid() == 0 && !info.IsDir())
	if user, _, known := ownerOf(info); known && isSuspect && user != os.Geteuid() {
		return nil, fmt.Errorf("%s belongs to another user", d.Path)
	}
	if target, err := os.Stat(d.Path); err == nil && !target.IsDir() { // A named pipe would block.
		return nil, notDirectory(d.Path)
	}
	return os.OpenRoot(d.Path)
}

// create creates a file with its directories. If root runs a command, they get the owner of the
// trail's parent, so that the server can maintain them.
func (d Dir) create(name string) (*os.File, error) {
	parent, err := os.Stat(filepath.Dir(d.Path))
	if err != nil {
		return nil, err
	}
	if err := ignore(os.Mkdir(d.Path, 0o750), fs.ErrExist); err != nil {
		return nil, err
	}
	root, err := d.open()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := root.MkdirAll(path.Dir(name), 0o750); err != nil {
		return nil, err
	}
	f, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return nil, err
	}
	if user, group, known := ownerOf(parent); known && os.Geteuid() == 0 && user != 0 {
		// The server reports a directory that it cannot use.
		_ = errors.Join(root.Lchown(".", user, group), root.Lchown(path.Dir(name), user, group), f.Chown(user, group))
	}
	return f, nil
}

// namesPrefix begins the name of a directory that has an empty file for each file of a day, so that
// a search notices deleted files. It is hidden from the patterns of a shell.
const namesPrefix = ".names-"

// remember notes the name of a new file. A failure only means that its deletion goes unnoticed.
func (d Dir) remember(name string) {
	if f, err := d.create(namesPrefix + name); err == nil {
		_ = f.Close()
	}
}

// reopen opens a file for appending, unless another writer has changed its length.
func (d Dir) reopen(name string, length int64) (*os.File, error) {
	root, err := d.open()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	info, err := root.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() != length {
		return nil, errDamaged
	}
	return root.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)
}

// syncParents makes the name of a new file durable.
func (d Dir) syncParents(name string) (err error) {
	if runtime.GOOS == "windows" { // Windows cannot sync a directory.
		return nil
	}
	for _, dir := range []string{filepath.Join(d.Path, path.Dir(name)), d.Path} {
		f, err := os.Open(dir)
		if err != nil {
			return err
		}
		if err := errors.Join(fsync.File(f), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// days returns the days that have a directory.
func (d Dir) days() (days []time.Time, _ error) {
	root, err := d.open()
	if err != nil {
		return nil, ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	entries, err := fs.ReadDir(root.FS(), ".")
	for _, e := range entries {
		if date, err := time.Parse(time.DateOnly, strings.TrimPrefix(e.Name(), namesPrefix)); err == nil {
			days = append(days, date)
		}
	}
	slices.SortFunc(days, time.Time.Compare)
	return slices.Compact(days), err
}

// filesOf lists the files of some days, newest first. A deleted file has the length zero. Even
// after an error, it returns the files that it has found.
func (d Dir) filesOf(days ...time.Time) (files []File, _ error) {
	root, err := d.open()
	if err != nil {
		return nil, ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	var firstErr error
	for _, date := range days {
		name := date.Format(time.DateOnly)
		remembered, _ := readDir(root, namesPrefix+name) // See remember.
		found := make(map[string]bool)
		entries, err := readDir(root, name)
		firstErr = cmp.Or(firstErr, ignore(err, fs.ErrNotExist))
		for _, e := range entries {
			f, ok := parsePath(name + "/" + e.Name())
			if !ok || !e.Type().IsRegular() {
				continue
			}
			if info, err := e.Info(); err == nil && !f.Compressed {
				f.Length = info.Size()
			}
			files = append(files, f)
			found[f.Name] = true
		}
		for _, e := range remembered {
			if f, ok := parsePath(name + "/" + e.Name()); ok && !found[f.Name] {
				files = append(files, f)
			}
		}
	}
	slices.SortFunc(files, newestFirst)
	return files, firstErr
}

// readDir checks the type first, because opening a named pipe would block.
func readDir(root *os.Root, name string) ([]fs.DirEntry, error) {
	info, err := root.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, notDirectory(filepath.Join(root.Name(), name))
	}
	return fs.ReadDir(root.FS(), name)
}

func notDirectory(path string) error {
	return fmt.Errorf("%s is not a directory; move it elsewhere", path)
}

// filesSince is like filesOf for all days from first on.
func (d Dir) filesSince(first time.Time) ([]File, error) {
	days, daysErr := d.days()
	files, err := d.filesOf(slices.DeleteFunc(days, first.After)...)
	return files, cmp.Or(daysErr, err)
}

// List implements Source.
func (d Dir) List(context.Context) (Listing, error) {
	files, err := d.filesSince(time.Time{})
	return Listing{Files: files}, err
}

// Size returns the bytes of the directory's files. It leaves out what it cannot list in time.
func (d Dir) Size(ctx context.Context) int64 {
	size, _ := start(ctx, func(context.Context) (size int64, _ error) {
		root, err := d.open()
		if err != nil {
			return 0, err
		}
		defer root.Close()
		files, _ := d.filesSince(time.Time{})
		for _, f := range files {
			if info, err := root.Lstat(f.path()); err == nil {
				size += info.Size()
			}
		}
		return size, nil
	})()
	return size
}

// Read implements Source.
func (d Dir) Read(_ context.Context, f File) ([]byte, error) {
	if _, ok := parsePath(f.path()); !ok {
		return nil, fs.ErrNotExist
	}
	root, err := d.open()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	file, err := root.OpenFile(f.path(), os.O_RDONLY|syscall.O_NONBLOCK, 0) // It may be a named pipe.
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > maxSize || !info.Mode().IsRegular() {
		return nil, errDamaged
	}
	stored := make([]byte, info.Size())
	_, err = io.ReadFull(file, stored)
	return stored, err
}

func (d Dir) put(_ context.Context, f File, stored []byte) error {
	temporary := path.Dir(f.Name) + "/.new-" + rand.Text()
	file, err := d.create(temporary)
	if err != nil {
		return err
	}
	_, err = file.Write(stored)
	err = errors.Join(err, fsync.File(file), file.Close())
	root, openErr := d.open()
	if openErr != nil {
		return openErr
	}
	defer root.Close()
	if err != nil {
		return errors.Join(err, root.Remove(temporary))
	}
	if err := root.Rename(temporary, f.path()); err != nil {
		return err
	}
	return d.syncParents(f.Name)
}

func (d Dir) remove(_ context.Context, f File) error {
	root, err := d.open()
	if err != nil {
		return err
	}
	defer root.Close()
	return ignore(root.Remove(f.path()), fs.ErrNotExist)
}

// expire removes the days before first.
func (d Dir) expire(first time.Time) error {
	days, err := d.days()
	if len(days) == 0 {
		return err
	}
	root, err := d.open()
	if err != nil {
		return err
	}
	defer root.Close()
	for _, date := range days {
		if date.Before(first) {
			name := date.Format(time.DateOnly)
			err = cmp.Or(err, root.RemoveAll(namesPrefix+name), root.RemoveAll(name))
		}
	}
	return err
}

func ignore(err, harmless error) error {
	if errors.Is(err, harmless) {
		return nil
	}
	return err
}
