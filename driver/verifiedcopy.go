package driver

import (
	"bytes"
	"context"
	"io"
	"sync"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// Before Distribution publishes a resumed upload, it reads the upload back, writes a verified copy,
// and moves that copy, because another request could still append to the upload's file. Our chunks
// never change, so the copy can share them instead of storing the layer twice.
//
// The copy's writer compares its bytes with those that the same request has just read. If they all
// match, the copy exists only in the request's uploadCache, and its move is a move of the upload,
// which fails unless the upload still has that content. Any other copy is stored as a new upload.

func isVerifiedCopy(p string) bool {
	u, _ := distpath.ParseUpload(p)
	_, ok := u.VerifiedCopy()
	return ok
}

// startCopy creates the upload for a verified copy. With its start time, Distribution's purge of
// uploads removes it after a crash.
func (d *fileDriver) startCopy(ctx context.Context, u distpath.Upload) error {
	started := d.now().UTC().AppendFormat(nil, time.RFC3339)
	return d.fs.SetAttrs(ctx, u.Session, map[string][]byte{distpath.StartedAt: started}, true)
}

// readUpload reads the data of an upload, and remembers a reader of all data for sharedCopy.
func (d *fileDriver) readUpload(ctx context.Context, session string, offset, length int64) (io.ReadCloser, error) {
	upload, err := d.lookupUpload(ctx, session)
	switch {
	case err != nil:
		return nil, err
	case upload.Info().Open:
		return nil, driverfs.ErrUnfinished
	case upload.Info().Quarantined:
		return nil, d.damaged(session)
	case offset > 0 || length >= 0:
		return upload.Reader(ctx, offset, length), nil
	}
	r := &readBack{ReadCloser: upload.Reader(ctx, 0, -1), upload: upload}
	d.readBacks.put(ctx, session, r)
	return r, nil
}

// maxUnmatched limits the bytes that were read back, but not yet written to the copy.
const maxUnmatched = 1 << 20

// readBack reads one version of an upload from its start.
type readBack struct {
	io.ReadCloser
	upload *driverfs.File

	mu         sync.Mutex
	unmatched  bytes.Buffer
	overflowed bool // unmatched lacks bytes, so nothing matches any more
}

func (r *readBack) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.overflowed = r.overflowed || r.unmatched.Len()+n > maxUnmatched
	if !r.overflowed {
		r.unmatched.Write(p[:n])
	}
	return n, err
}

// match reports whether p is the next part of the upload. It must not be called after a mismatch.
func (r *readBack) match(p []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.overflowed && bytes.Equal(r.unmatched.Next(len(p)), p)
}

// sharedCopy returns a writer for p, or nil unless p is the verified copy of an upload that the
// request is reading back.
func (d *fileDriver) sharedCopy(ctx context.Context, p string) *copyWriter {
	u, _ := distpath.ParseUpload(p)
	data, isCopy := u.VerifiedCopy()
	source, isRead := d.readBacks.get(ctx, u.Session)
	if !isCopy || !isRead {
		return nil
	}
	d.readBacks.forget(ctx, u.Session) // Two writers cannot share the unmatched bytes.
	return &copyWriter{d: d, ctx: ctx, path: p, session: data.Session, source: source}
}

// copyWriter writes a verified copy. It stores nothing while the copy equals its upload, so it
// discards such a copy if it is closed without Commit.
type copyWriter struct {
	d       *fileDriver
	ctx     context.Context // of the request
	path    string
	session string
	source  *readBack
	matched int64

	stored storagedriver.FileWriter // nil until the copy differs
	err    error                    // why the matched bytes could not be stored
}

func (w *copyWriter) Write(p []byte) (int, error) {
	if w.isShared() && w.source.match(p) {
		w.matched += int64(len(p))
		return len(p), nil
	}
	if err := w.unshare(); err != nil {
		return 0, err
	}
	return w.stored.Write(p)
}

func (w *copyWriter) isShared() bool { return w.stored == nil && w.err == nil }

// unshare continues the copy as a stored file, which begins with the matched bytes.
func (w *copyWriter) unshare() error {
	if !w.isShared() {
		return w.err
	}
	w.stored, w.err = w.d.writer(w.ctx, w.path, false)
	if w.err != nil {
		return w.err
	}
	matched := w.source.upload.Reader(w.ctx, 0, w.matched)
	defer matched.Close()
	_, w.err = io.Copy(w.stored, matched)
	return w.err
}

func (w *copyWriter) Size() int64 {
	if w.stored != nil {
		return w.stored.Size()
	}
	return w.matched
}

func (w *copyWriter) Commit(ctx context.Context) error {
	if w.isShared() && w.matched == w.source.upload.Info().Size {
		w.d.uploads.put(w.ctx, w.session, w.source.upload)
		return nil
	}
	if err := w.unshare(); err != nil {
		return err
	}
	return w.stored.Commit(ctx)
}

func (w *copyWriter) Cancel(ctx context.Context) error {
	w.d.uploads.forget(w.ctx, w.session)
	if w.stored == nil {
		return nil
	}
	return w.stored.Cancel(ctx)
}

func (w *copyWriter) Close() error {
	if w.stored == nil {
		return nil
	}
	return w.stored.Close()
}
