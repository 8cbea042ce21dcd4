package driverfs

import (
	"context"
	"path"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Renew is the write with which earlier drivers update the time of a file that a push has found.
// The tests include it because such a driver can share the store during an upgrade.
//
// A concurrent write wins over Renew, because Renew advances the record's timestamp by only the
// smallest step. A concurrent DeleteOlder loses, so Renew may restore a file that was just deleted.
func (fs *FS) Renew(ctx context.Context, p string) error {
	ctx, cancel := fs.store.Detach(ctx)
	defer cancel()
	return fs.store.Retry(ctx, "renew", p, func(ts format.Timestamp) error {
		rec, err := fs.groups.ReadRecord(ctx, p)
		if err != nil {
			return err
		}
		if !rec.Exists() {
			return ErrNotExist
		}
		if err := readable(rec); err != nil {
			return err
		}
		if err := fs.precede(rec.Changed(), ts, p); err != nil {
			return err
		}
		if isCondemned(rec) {
			rec.Timestamp, rec.Mtime = ts, ts
			return fs.writeListed(ctx, rec)
		}
		rec.Timestamp, rec.Mtime = rec.Timestamp.Next(), ts
		if err := fs.relist(ctx, rec, 0); err != nil {
			return err
		}
		d := fs.dir(path.Dir(p))
		if err := d.Refresh(ctx); err != nil {
			return err
		}
		if !d.isLinked() {
			if err := fs.linkDir(ctx, d.path); err != nil {
				return err
			}
		}
		return fs.groups.WriteRecord(ctx, rec)
	})
}
