package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
)

// The methods in this file are for a file that grows at its end. They keep no file open, and never
// block on a named pipe.

// errNotOwned tells a caller that relies on a change that it was ignored.
var errNotOwned = errors.New("this process does not own the data directory")

// Append adds to the end of a file, which it creates if necessary. It does not sync.
func (d Dir) Append(f File, content []byte) error {
	if !d.mayChange() {
		return errNotOwned
	}
	file, err := os.OpenFile(filepath.Join(d.Path, f.name), os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, f.mode)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Close())
}

// Sync makes a file's content and its name durable.
func (d Dir) Sync(f File) error {
	file, err := os.OpenFile(filepath.Join(d.Path, f.name), os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	err = errors.Join(fsync.File(file), file.Close())
	if dir, err := os.Open(d.Path); err == nil {
		_ = fsync.File(dir) // Windows cannot sync a directory.
		_ = dir.Close()
	}
	return err
}

// Rename replaces the file to.
func (d Dir) Rename(from, to File) error {
	if !d.mayChange() {
		return errNotOwned
	}
	return os.Rename(filepath.Join(d.Path, from.name), filepath.Join(d.Path, to.name))
}

// Salvage opens a file for reading, with zeros in the place of each unreadable block. The error
// matches fs.ErrNotExist if the file is missing.
func (d Dir) Salvage(f File) (io.ReadCloser, error) {
	path := filepath.Join(d.Path, f.name)
	info, err := os.Stat(path)
	switch {
	case d.Path == "":
		return nil, fs.ErrNotExist
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return &salvager{ReaderAt: file, Closer: file, size: info.Size()}, nil
}

type salvager struct {
	io.ReaderAt
	io.Closer
	offset, size int64
}

func (s *salvager) Read(p []byte) (int, error) {
	const blockSize = 4096
	if s.offset == s.size {
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), blockSize-s.offset%blockSize, s.size-s.offset)]
	n, _ := s.ReadAt(p, s.offset)
	clear(p[n:])
	s.offset += int64(len(p))
	return len(p), nil
}
