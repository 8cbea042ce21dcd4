package export

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// Base lists, by digest, the blobs that earlier exports already contain. An incremental export can
// leave these blobs out.
type Base map[digest.Digest]baseBlob

// baseBlob identifies the earlier export that contains a blob, and holds the blob's size there.
type baseBlob struct {
	statefile.Export
	size int64 // the size of the blob's file in bytes, or unknownSize
}

// unknownSize is the value of baseBlob.size for a blob whose file was not examined. That happens if
// the base export is itself incremental, and has left the blob out because an even older export
// contains it.
const unknownSize = -1

// isWhole reports whether the blob's file in the earlier export is complete, by comparing the
// file's size with ref.Size, the size that a manifest states. A file of unknown size counts as
// complete.
//
// An empty file counts as complete only if the blob's digest is that of empty content. Comparing
// sizes is not enough in that case, because ref.Size is also 0 if an old client has omitted it.
func (b baseBlob) isWhole(ref images.Reference) bool {
	if b.size == 0 {
		return ref.Digest == ref.Digest.Algorithm().FromBytes(nil)
	}
	return b.size == unknownSize || b.size == ref.Size
}

// ReadBase lists the blobs of the earlier export at the path "name", so that a new, incremental
// export can leave them out. The earlier export may itself be incremental. The result then also
// includes the blobs that it takes from still older exports.
//
// destination is the path of the new export. ReadBase fails if the new export would overwrite one
// of the exports that it builds on.
func ReadBase(ctx context.Context, name, destination string) (_ Base, err error) {
	if name, err = filepath.Abs(Newest(name)); err != nil {
		return nil, err
	}
	target, err := filepath.EvalSymlinks(name)
	if err != nil {
		return nil, err
	}
	if isSameFile(target, destination) || isSameFile(target, filepath.Clean(destination)) {
		return nil, fmt.Errorf("the new export would replace %s, whose blobs it leaves out; choose another destination", name)
	}
	r, err := ocilayout.Open(ctx, target)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	base, self := Base{}, statefile.Export{File: filepath.Base(target)}
	replaced, isNeeded := momentOf(ctx, destination), false
	err = statefile.Read(ctx, r, func(l statefile.Line) error {
		if l.Moment != nil {
			self.Moment = *l.Moment
		}
		if l.Omitted != nil {
			base[l.Omitted.Digest] = baseBlob{l.Omitted.Export, unknownSize}
			isNeeded = isNeeded || !replaced.IsZero() && replaced.Equal(l.Omitted.Export.Moment)
		}
		return nil
	})
	if errors.Is(err, statefile.ErrMissing) {
		return nil, fmt.Errorf("%s is not a complete export, because it has no %s", name, statefile.Name)
	}
	if err != nil {
		return nil, err
	}
	if isNeeded {
		return nil, fmt.Errorf("the new export would replace %s, which %s depends on; choose another destination", destination, self.File)
	}
	return base, r.Blobs(ctx, func(d digest.Digest, size int64) {
		// Each repository in the export can have its own copy of a blob, and an import may read any
		// of the copies. Record the smallest size. If any copy is truncated, that size will not
		// match the manifest, and the new export will include the blob again.
		if other, ok := base[d]; !ok || other.size == unknownSize || size < other.size {
			base[d] = baseBlob{self, size}
		}
	})
}

// momentOf returns the point in time that the export at a path represents, or the zero time if
// there is no readable export. Unlike the file name, that time identifies an export even after the
// export was renamed.
func momentOf(ctx context.Context, name string) (moment time.Time) {
	name, err := filepath.EvalSymlinks(filepath.Clean(name))
	if err != nil {
		return moment
	}
	if info, err := os.Stat(name); err != nil || !info.IsDir() && !info.Mode().IsRegular() { // opening a pipe would block
		return moment
	}
	r, err := ocilayout.Open(ctx, name)
	if err != nil {
		return moment
	}
	defer func() { _ = r.Close() }()
	_ = statefile.Read(ctx, r, func(l statefile.Line) error {
		if l.Moment != nil {
			moment = *l.Moment
		}
		return nil
	})
	return moment
}

// isSameFile reports whether two paths lead to the same existing file or directory.
func isSameFile(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}

// omit reports whether an incremental export can leave out a blob because an earlier export has a
// complete copy. If so, omit records in the state file which export has the blob.
func (c *capture) omit(ref images.Reference) (bool, error) {
	d := ref.Digest
	earlier, ok := c.opt.Since[d]
	if !ok || !earlier.isWhole(ref) {
		return false, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.omitted[d] {
		return true, nil
	}
	c.omitted[d] = true
	c.count(func(n *ExportCounts) { n.Omitted++ })
	return true, c.state.Write(statefile.Line{Omitted: &statefile.Omitted{Digest: d, Export: earlier.Export}})
}
