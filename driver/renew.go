package driver

import (
	"context"
	"net/http"
	"path"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Garbage collection removes unreferenced data that is older than a grace period. A push may find
// an old, unreferenced blob and refer to it later instead of uploading it. So the driver renews the
// timestamps of the blobs and links that a push finds. Distribution checks each of them before it
// accepts a manifest that refers to it.

// RenewAfter is the minimum age at which a push renews the timestamp of an existing blob or link
// that it relies on. The grace period of garbage collection must exceed RenewAfter by more than the
// duration of a request plus the clock skew.
const RenewAfter = time.Hour

// renewFound renews the timestamp of a file that a push relies on, if necessary. If the renewal
// fails, the push must fail.
func (d *fileDriver) renewFound(ctx context.Context, p string, info driverfs.Info) error {
	isSafe := !info.Condemned && d.now().Sub(info.Written.Time()) < RenewAfter
	if d.mode != Serve || !collectable(p) || isSafe {
		return nil
	}
	switch method(ctx) {
	case http.MethodGet, http.MethodDelete:
		return nil
	case http.MethodHead:
		// Clients send a HEAD request before they push a blob. That request must succeed even if
		// the blob cannot be renewed.
		if ctx.Value("vars.digest") == nil {
			return nil
		}
		if err := d.fs.Renew(ctx, p); err != nil {
			d.logger.Warn("could not renew a blob that a client asked for", "path", p, "error", err)
		}
		return nil
	}
	return d.fs.Renew(ctx, p)
}

// condemn precedes a collection's deletion of p. If that deletion is interrupted, a later push that
// finds the file renews it, instead of losing it to a tombstone in a minority of the groups.
func (d *fileDriver) condemn(ctx context.Context, p string) error {
	if d.mode != Collect || len(d.store.Groups().IDs) == 1 {
		return nil
	}
	for _, file := range []string{p, path.Join(p, distpath.Data), path.Join(p, distpath.Link)} {
		if collectable(file) {
			return d.fs.Condemn(ctx, file)
		}
	}
	return nil
}

func method(ctx context.Context) string {
	m, _ := ctx.Value("http.request.method").(string)
	return m
}

// collectable reports whether garbage collection may remove a file.
func collectable(p string) bool {
	switch at := distpath.Parse(p); at.Kind {
	case distpath.Blob, distpath.Layer, distpath.Manifest:
		return at.File
	}
	return false
}

// DeleteOlder deletes a file or directory that was last written or renewed before the given time.
// It returns false if it keeps the path because the path is newer.
func (d *Driver) DeleteOlder(ctx context.Context, p string, than time.Time) (gone bool, err error) {
	leave, err := d.files.limit.enter(ctx)
	if err != nil {
		return false, err
	}
	defer leave()
	gone, err = d.files.fs.DeleteOlder(ctx, p, format.Timestamp(than.UnixNano()))
	return gone, distributionError(p, err)
}

// Written returns when a file was last written or renewed.
func (d *Driver) Written(ctx context.Context, p string) (time.Time, error) {
	info, err := d.files.fs.Stat(ctx, p)
	return info.Written.Time(), distributionError(p, err)
}
