package driverfs

import (
	"bytes"
	"context"
	"io"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// File is a snapshot of a file. Its content stays readable for Options.TrashGrace after the file is
// replaced or deleted.
type File struct {
	fs  *FS
	rec *format.Record
}

// Open looks up a file. It fails with ErrUnfinished while the file is being written.
func (fs *FS) Open(ctx context.Context, p string) (*File, error) {
	f, err := fs.Lookup(ctx, p)
	if err != nil {
		return nil, err
	}
	if err := readable(f.rec); err != nil {
		return nil, pathError("open", p, err)
	}
	return f, nil
}

// Lookup is like Open, but also returns a file whose content cannot be read; see Info.
func (fs *FS) Lookup(ctx context.Context, p string) (*File, error) {
	rec, err := fs.groups.ReadRecord(ctx, p)
	switch {
	case err != nil:
	case isSwept(rec):
		err = ErrSwept
	case !rec.Exists():
		err = ErrNotExist
	}
	if err != nil {
		return nil, pathError("open", p, err)
	}
	return &File{fs, rec}, nil
}

// readable returns nil if an existing record can be read as a file, and otherwise an error that
// says why not.
func readable(r *format.Record) error {
	switch r.State {
	case format.StateOpen:
		return ErrUnfinished
	case format.StateQuarantined:
		return ErrQuarantined
	}
	return nil
}

// Info describes the file.
func (f *File) Info() Info { return infoOf(f.rec) }

// HasContentOf reports whether both files consist of the same chunks, which never change, and the
// same inline bytes.
func (f *File) HasContentOf(other *File) bool {
	return slices.Equal(f.rec.Content.Extents, other.rec.Content.Extents) && bytes.Equal(f.rec.Inline, other.rec.Inline)
}

// Attrs returns the attributes of the file, which must not be modified.
func (f *File) Attrs() map[string][]byte { return f.rec.Attrs }

// Reader returns a reader of length bytes from offset; a negative length reads to the end. The
// reader returns no data if offset is at or after the end.
func (f *File) Reader(ctx context.Context, offset, length int64) *store.Reader {
	return f.fs.store.Reader(ctx, f.rec, offset, length)
}

// Get returns the content of a file.
func (fs *FS) Get(ctx context.Context, p string) ([]byte, error) {
	f, err := fs.Open(ctx, p)
	if err != nil {
		return nil, err
	}
	return f.Content(ctx)
}

// Content returns the content of the file, which must not be modified.
func (f *File) Content(ctx context.Context) ([]byte, error) {
	if f.rec.Content.Empty() {
		return f.rec.Inline, nil
	}
	b := make([]byte, f.rec.Size())
	r := f.Reader(ctx, 0, -1)
	defer r.Close()
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	return b, nil
}
