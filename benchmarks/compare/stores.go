package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/filesystem"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Store is a driver under test.
type Store struct {
	storagedriver.StorageDriver
	Close func() error
}

// Kind opens a store in an empty directory.
type Kind struct {
	Name string
	Open func(dir string) (*Store, error)
}

// Kinds are the compared stores. The first is this repository's.
var Kinds = []Kind{
	{"elliptics", openElliptics},
	{"filesystem", openFilesystem},
	{"filesystem-durable", openDurableFilesystem},
}

// openElliptics opens the driver on an embedded node with sync: always, the
// default of serve.
func openElliptics(dir string) (*Store, error) {
	p, err := config.ParseParameters(map[string]any{"embedded": dir})
	if err != nil {
		return nil, err
	}
	s, err := backend.Open(context.Background(), p, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	if err := s.WaitForTool(context.Background()); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	d, err := driver.New(context.Background(), s.Client, driver.Parameters(p.Driver), driver.Options{})
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return &Store{d, func() error { return errors.Join(d.Close(), s.Close()) }}, nil
}

func openFilesystem(dir string) (*Store, error) {
	d, err := filesystem.FromParameters(map[string]any{"rootdirectory": dir})
	if err != nil {
		return nil, err
	}
	return &Store{d, func() error { return nil }}, nil
}

// openDurableFilesystem opens the filesystem driver with the same durability as
// this repository's: it also syncs the parent directories of new files. Without
// that, a power failure can lose files that were synced.
func openDurableFilesystem(dir string) (*Store, error) {
	s, err := openFilesystem(dir)
	if err != nil {
		return nil, err
	}
	s.StorageDriver = durable{s.StorageDriver, dir}
	return s, nil
}

type durable struct {
	storagedriver.StorageDriver
	root string
}

// syncing calls op and then syncs the directory of path and the parent
// directories that op has created.
func (d durable) syncing(path string, op func() error) error {
	dir := filepath.Dir(filepath.Join(d.root, path))
	exists := dir
	for exists != d.root {
		if _, err := os.Stat(exists); err == nil {
			break
		}
		exists = filepath.Dir(exists)
	}
	if err := op(); err != nil {
		return err
	}
	for {
		if err := syncDir(dir); err != nil {
			return err
		}
		if dir == exists {
			return nil
		}
		dir = filepath.Dir(dir)
	}
}

func syncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = f.Sync()
	if errors.Is(err, syscall.EINVAL) { // not supported by this file system
		err = nil
	}
	return errors.Join(err, f.Close())
}

func (d durable) PutContent(ctx context.Context, path string, content []byte) error {
	return d.syncing(path, func() error { return d.StorageDriver.PutContent(ctx, path, content) })
}

func (d durable) Move(ctx context.Context, from, to string) error {
	return d.syncing(to, func() error { return d.StorageDriver.Move(ctx, from, to) })
}

func (d durable) Writer(ctx context.Context, path string, appending bool) (w storagedriver.FileWriter, err error) {
	err = d.syncing(path, func() error {
		w, err = d.StorageDriver.Writer(ctx, path, appending)
		return err
	})
	return w, err
}

// Fill writes n small files below dir, a hundred in each subdirectory.
func Fill(ctx context.Context, s *Store, dir string, n int) error {
	return parallel(8, n, func(i int) error {
		return s.PutContent(ctx, fmt.Sprintf("%s/d%03d/f%03d", dir, i/100, i%100), small)
	})
}
