package driver

import (
	"context"
	"errors"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

func (d *fileDriver) Writer(ctx context.Context, p string, appending bool) (storagedriver.FileWriter, error) {
	if w := d.sharedCopy(ctx, p); w != nil && !appending {
		return w, nil
	}
	return d.writer(ctx, p, appending)
}

func (d *fileDriver) writer(ctx context.Context, p string, appending bool) (storagedriver.FileWriter, error) {
	leave, err := d.begin(ctx, p)
	if err != nil {
		return nil, err
	}
	defer leave()
	w := &fileWriter{ctx: ctx, uploads: &d.uploads}
	if u, isUpload := parseUpload(p); isUpload {
		w.session = u.Session
		w.Writer, err = d.uploadWriter(ctx, p, u, appending)
	} else {
		w.Writer, err = d.plainWriter(ctx, p, appending)
	}
	if err != nil {
		return nil, distributionError(p, err)
	}
	// Close the writer when the context ends, because the registry may never close it after a
	// client has disconnected.
	w.stop = context.AfterFunc(ctx, func() {
		if err := w.Writer.Close(); err != nil {
			d.logger.Warn("could not store the last bytes of an interrupted upload", "path", p, "error", err)
		}
	})
	return w, nil
}

func (d *fileDriver) plainWriter(ctx context.Context, p string, appending bool) (*driverfs.Writer, error) {
	if appending {
		if w, err := d.fs.Resume(ctx, p); !errors.Is(err, driverfs.ErrNotExist) {
			return w, err
		}
	}
	return d.fs.Create(ctx, p)
}

func (d *fileDriver) uploadWriter(ctx context.Context, p string, u distpath.Upload, appending bool) (*driverfs.Writer, error) {
	if u.Rest != distpath.Data {
		return nil, errUploadPath(p)
	}
	if appending {
		// Do not recreate an upload that was removed. The new upload would have no startedat file,
		// so it would never be purged.
		upload, err := d.lookupUpload(ctx, u.Session)
		if err != nil {
			return nil, err
		}
		if upload.Info().Path != u.Session { // A shared copy has no record of its own.
			return nil, errUploadPath(p)
		}
		return upload.Resume(ctx), nil
	}
	started, _ := d.uploads.get(ctx, u.Session)
	d.uploads.forget(ctx, u.Session)
	if started != nil && started.Info().Open && started.Info().Size == 0 {
		return started.Resume(ctx), nil // This request has just stored the start time.
	}
	if isVerifiedCopy(p) {
		if err := d.startCopy(ctx, u); err != nil {
			return nil, err
		}
	}
	return d.fs.Create(ctx, u.Session)
}

// fileWriter is a driverfs.Writer that keeps the cache of uploads current.
type fileWriter struct {
	*driverfs.Writer
	ctx         context.Context // of the request that has opened the writer
	stop        func() bool     // ends the wait for the end of ctx
	uploads     *uploadCache
	session     string // empty unless the file is an upload
	isCommitted bool
}

func (w *fileWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	return n, withRemedy(err)
}

func (w *fileWriter) Commit(ctx context.Context) error {
	w.uploads.forget(w.ctx, w.session)
	if err := w.Writer.Commit(ctx); err != nil {
		return withRemedy(err)
	}
	w.isCommitted = true
	if w.session != "" {
		w.uploads.put(w.ctx, w.session, w.Committed())
	}
	return nil
}

func (w *fileWriter) Cancel(ctx context.Context) error {
	w.uploads.forget(w.ctx, w.session)
	return withRemedy(w.Writer.Cancel(ctx))
}

func (w *fileWriter) Close() error {
	w.stop()
	if !w.isCommitted {
		w.uploads.forget(w.ctx, w.session)
	}
	return withRemedy(w.Writer.Close())
}
