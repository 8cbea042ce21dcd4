package compat

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Volume pairs Distribution's files with the data directory that they are imported into. Only one
// import may run at a time, but the other methods may be called meanwhile.
type Volume struct {
	Root string // the absolute path of the volume
	Data string

	last atomic.Pointer[outcome] // nil until an import has ended
	// overlapEnded is true once no further import will run before the next start.
	overlapEnded atomic.Bool
}

const elsewhere = "set REGISTRY_STORAGE_ELLIPTICS_EMBEDDED to a directory on another persistent volume"

// Check creates the data directory, and returns an error with the steps to take if the directory
// cannot keep pushes.
func (v *Volume) Check() error {
	if err := v.checkMounts(readMounts()); err != nil {
		return err
	}
	err := os.MkdirAll(v.Data, 0o700)
	if err == nil {
		err = atomicfile.CheckWritable(filepath.Join(v.Data, "probe"))
	}
	switch {
	case errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%s is on a read-only volume; mount the volume writable, and refuse pushes with storage.maintenance.readonly, or %s", v.Data, elsewhere)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf(`user %d cannot write to %s; create that directory and run "chown -R %[1]d" on it, or %[3]s`, os.Getuid(), v.Data, elsewhere)
	case errors.Is(err, syscall.ENOSPC) && !v.IsImported():
		return v.explainFull(err)
	}
	return nil // Opening the store reports any other error, and works on a full disk.
}

// checkMounts refuses a deployment that mounts only a subdirectory of the volume. The default data
// directory would then be discarded with the container.
func (v *Volume) checkMounts(mounts mountTable) error {
	var inner string
	for point := range mounts {
		if point == v.Data {
			return nil
		}
		if isWithin(point, filepath.Dir(v.oldFiles())) && isWithin(filepath.Join(v.Root, distpath.Repositories), point) {
			inner = point
		}
	}
	if inner == "" || v.Data != filepath.Join(v.Root, config.StoreBelowRoot) {
		return nil
	}
	return fmt.Errorf("the volume is mounted at %s, so pushes to %s would be lost with the container; mount a persistent volume at %[2]s too", inner, v.Data)
}

// CleanUpFailedStart returns the store's reserved space if this process has begun the first import
// without finishing it, because Distribution may still need that space. The store must be closed,
// or it could still be creating the files. The next start reserves the space again.
func (v *Volume) CleanUpFailedStart() {
	if v.last.Load() == nil || v.IsImported() {
		return
	}
	files, _ := fs.Glob(os.DirFS(v.Data), "*/"+engine.ReservePrefix+"*") // The pattern is valid.
	for _, name := range files {
		_ = os.Remove(filepath.Join(v.Data, name)) // The caller reports why the start has failed.
	}
}

func (v *Volume) explainFull(err error) error {
	return fmt.Errorf("the volume is too small for a copy of Distribution's images: %w; enlarge it and start again, "+
		"or move %s to another volume, and set REGISTRY_STORAGE_ELLIPTICS_EMBEDDED to its new path", err, v.Data)
}

// FilesOf returns those of Distribution's files that hold one of the given manifests or blobs.
func (v *Volume) FilesOf(digests []digest.Digest) (files []string, err error) {
	for _, d := range digests {
		file := filepath.Join(v.Root, distpath.BlobData(distpath.Digest{Algorithm: d.Algorithm().String(), Hex: d.Encoded()}))
		_, err := os.Stat(file)
		if err == nil {
			files = append(files, file)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return files, fmt.Errorf("cannot check Distribution's files: %w", err)
		}
	}
	return files, nil
}

// oldFiles returns the directory that holds all of Distribution's files.
func (v *Volume) oldFiles() string { return filepath.Join(v.Root, "docker", "registry") }

// open returns nil if the volume has no images. It passes the full path, because distfs.Open could
// take a root such as /srv/docker/registry for a subdirectory of the root /srv.
func (v *Volume) open() (*distfs.Reader, error) {
	return distfs.Open(filepath.Join(v.oldFiles(), "v2"))
}

func isWithin(path, dir string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}
