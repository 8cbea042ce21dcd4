// Package export exports a registry to OCI image layouts. Registries may keep serving during an
// export. Next to the layouts, an export has a state file (package statefile) with the data that
// they cannot represent, such as tag histories and tokens.
//
// The package also opens the local sources that package importer reads: exports, other OCI image
// layouts, and the storage directory of CNCF Distribution.
package export

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

// ErrNoSource means that a file or a directory holds nothing that can be imported.
var ErrNoSource = errors.New("neither an OCI layout nor the storage of a registry")

// Newest returns the path of the newest dated export in the given directory. If the directory has
// no dated exports, Newest returns the directory itself.
func Newest(name string) string {
	if all, err := (&destination{dir: name}).list(); err == nil && len(all) > 0 {
		return filepath.Join(name, all[len(all)-1])
	}
	return name
}

// Open detects the format of a file or a directory, and opens it as a Source.
func Open(ctx context.Context, name string) (importer.Source, error) {
	given := name
	// Resolve links first, because WalkDir does not follow a symbolic link at its root.
	name, err := filepath.EvalSymlinks(name)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		s, err := distfs.Open(name)
		if err != nil {
			return nil, err
		}
		if s != nil {
			return s, nil
		}
	}
	r, err := ocilayout.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	all, err := r.Repositories(ctx)
	if dir := nestedExport(r, all); dir != "" {
		return nil, errors.Join(fmt.Errorf("%s is not an export, but contains one in %q; import that directory, after unpacking it if necessary", given, dir), r.Close())
	}
	if err != nil {
		return r, err
	}
	if len(all) > 0 {
		return r, nil
	}
	state, _, err := r.File(statefile.Name)
	if err != nil {
		if old, _, err := r.File("manifest.json"); err == nil {
			return nil, errors.Join(fmt.Errorf("%s: %w, but an archive in Docker's format: save the image again with podman save --format oci-archive, "+
				"or convert it with skopeo copy docker-archive:%s oci-archive:FILE", given, ErrNoSource, given), old.Close(), r.Close())
		}
		return nil, errors.Join(fmt.Errorf("%s: %w", given, ErrNoSource), r.Close())
	}
	// The source has a state file but no repositories, so it is the export of an empty registry.
	return r, state.Close()
}

// nestedExport returns the subdirectory of r that holds an export. It returns "" if r contains no
// export, or is an export itself.
//
// A non-empty result means that the user has named a parent directory of the export by mistake. An
// import of that parent would prefix every repository name with the subdirectory, and would not
// find the export's state file.
func nestedExport(r *ocilayout.Reader, repositories []string) string {
	hasState := func(dir string) bool {
		state, _, err := r.File(path.Join(dir, statefile.Name))
		if err == nil {
			_ = state.Close()
		}
		return err == nil
	}
	if hasState(".") {
		return ""
	}
	for _, name := range repositories {
		for dir := path.Dir(name); dir != "." && dir != "/"; dir = path.Dir(dir) {
			if hasState(dir) {
				return dir
			}
		}
	}
	return ""
}
