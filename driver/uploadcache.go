package driver

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// uploadCache holds the version of an upload that an HTTP request has last read or committed, until
// that request ends. Distribution looks at the files of an upload a dozen times in one request, and
// all of them are in one record. Writes do not rely on the cache: they read the record again.
//
// The version is nil after a move or a deletion. For a verified copy that shares the content of its
// upload, it is the version of that upload.
type uploadCache = requestMap[*driverfs.File]

// requestMap holds a value for each upload and HTTP request, until that request ends.
type requestMap[V any] struct {
	values sync.Map // maps an uploadKey to a V
}

type uploadKey struct{ request, session string }

func keyOf(ctx context.Context, session string) uploadKey {
	request, _ := ctx.Value("http.request.id").(string)
	return uploadKey{request, session}
}

func (m *requestMap[V]) get(ctx context.Context, session string) (value V, isKnown bool) {
	v, isKnown := m.values.Load(keyOf(ctx, session))
	value, _ = v.(V)
	return value, isKnown
}

func (m *requestMap[V]) put(ctx context.Context, session string, value V) {
	key := keyOf(ctx, session)
	if key.request == "" || ctx.Done() == nil { // Nothing would end the entry.
		return
	}
	if _, wasKnown := m.values.Swap(key, value); !wasKnown {
		context.AfterFunc(ctx, func() { m.values.Delete(key) })
	}
}

// forget must precede any other change of the upload.
func (m *requestMap[V]) forget(ctx context.Context, session string) {
	m.values.Delete(keyOf(ctx, session))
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
