package driver

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// uploadCache holds the version of an upload that an HTTP request has last read or committed, until
// that request ends. Distribution looks at the files of an upload a dozen times in one request, and
// all of them are in one record. Writes do not rely on the cache: they read the record again.
type uploadCache struct {
	versions sync.Map // maps an uploadKey to a *driverfs.File, which is nil after a move
}

type uploadKey struct{ request, session string }

func keyOf(ctx context.Context, session string) uploadKey {
	request, _ := ctx.Value("http.request.id").(string)
	return uploadKey{request, session}
}

func (c *uploadCache) get(ctx context.Context, session string) (upload *driverfs.File, isKnown bool) {
	v, isKnown := c.versions.Load(keyOf(ctx, session))
	upload, _ = v.(*driverfs.File)
	return upload, isKnown
}

func (c *uploadCache) put(ctx context.Context, session string, upload *driverfs.File) {
	key := keyOf(ctx, session)
	if key.request == "" || ctx.Done() == nil { // Nothing would end the entry.
		return
	}
	if _, wasKnown := c.versions.Swap(key, upload); !wasKnown {
		context.AfterFunc(ctx, func() { c.versions.Delete(key) })
	}
}

// forget must precede any other change of the upload.
func (c *uploadCache) forget(ctx context.Context, session string) {
	c.versions.Delete(keyOf(ctx, session))
}

// lookupUpload reads the record of an upload, unless the request knows it.
func (d *fileDriver) lookupUpload(ctx context.Context, session string) (*driverfs.File, error) {
	upload, isKnown := d.uploads.get(ctx, session)
	switch {
	case upload != nil:
		return upload, nil
	case isKnown:
		return nil, driverfs.ErrNotExist
	}
	upload, err := d.fs.Lookup(ctx, session)
	if err == nil {
		d.uploads.put(ctx, session, upload)
	}
	return upload, err
}
