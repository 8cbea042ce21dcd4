package driverfs

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// SetAttrs sets attributes, which are small named values, on a file. A nil value removes the
// attribute. If the file does not exist, SetAttrs creates an empty, unfinished file if mayCreate is
// set, and otherwise fails with ErrNotExist.
func (fs *FS) SetAttrs(ctx context.Context, p string, attrs map[string][]byte, mayCreate bool) error {
	_, err := fs.WithAttrs(ctx, p, attrs, mayCreate)
	return err
}

// WithAttrs is like SetAttrs, and returns the resulting version of the file.
func (fs *FS) WithAttrs(ctx context.Context, p string, attrs map[string][]byte, mayCreate bool) (*File, error) {
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	var rec *format.Record
	err := fs.store.Retry(ctx, "set attributes of", p, func(ts format.Timestamp) (err error) {
		rec, err = fs.groups.ReadRecord(ctx, p)
		if err != nil {
			return err
		}
		if rec.Exists() && !rec.Unknown() {
			if !rec.SetAttrs(attrs) {
				return nil
			}
			// Use the smallest timestamp increment, so that any concurrent deletion wins.
			rec.Timestamp = rec.Timestamp.Next()
			return fs.groups.WriteRecord(ctx, rec)
		}
		if !mayCreate {
			return ErrNotExist
		}
		rec = &format.Record{State: format.StateOpen, Timestamp: ts, Mtime: ts, Name: p}
		rec.SetAttrs(attrs)
		return fs.writeListed(ctx, rec)
	})
	if err != nil {
		return nil, err
	}
	return &File{fs, rec}, nil
}
