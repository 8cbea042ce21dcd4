package driver

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Distribution stores an upload in progress as a directory of small files (distpath.Upload) and
// rewrites them many times per blob. This driver stores it as one file, …/_uploads/<id>, with the
// data as its content and the other files as its attributes. A hash state is stored together with
// the data that it covers, and only the newest is kept. States of finished or removed uploads and
// states for offset 0 are discarded.

// parseUpload is like distpath.ParseUpload, but maps a verified copy to the data of its own upload.
func parseUpload(p string) (distpath.Upload, bool) {
	u, ok := distpath.ParseUpload(p)
	if data, isCopy := u.VerifiedCopy(); isCopy {
		return data, true
	}
	return u, ok
}

func hashStateAttr(algorithm string) string { return distpath.HashStates + "/" + algorithm }

// encodeHashState returns the value of the attribute: the decimal offset, a line feed and the
// state.
func encodeHashState(offset int64, state []byte) []byte {
	b := strconv.AppendInt(nil, offset, 10)
	b = append(b, '\n')
	return append(b, state...)
}

func decodeHashState(b []byte) (offset string, state []byte, ok bool) {
	off, state, ok := bytes.Cut(b, []byte{'\n'})
	return string(off), state, ok
}

func errUploadPath(path string) error {
	return storagedriver.InvalidPathError{Path: path, DriverName: Name}
}

// uploadFile returns the content of one of an upload's metadata files, that is, of any file except
// its data.
func (d *fileDriver) uploadFile(ctx context.Context, path string, u distpath.Upload) ([]byte, driverfs.Info, error) {
	upload, err := d.lookupUpload(ctx, u.Session)
	if err != nil {
		return nil, driverfs.Info{}, err
	}
	attrs, info := upload.Attrs(), upload.Info()
	if u.Rest == distpath.StartedAt {
		if v, ok := attrs[distpath.StartedAt]; ok {
			return v, info, nil
		}
	} else if alg, offset, ok := u.HashState(); ok {
		if off, state, ok := decodeHashState(attrs[hashStateAttr(alg)]); ok && off == strconv.FormatInt(offset, 10) {
			return state, info, nil
		}
	}
	return nil, info, notFound(path)
}

// startUpload stores the start time of an upload, and remembers the upload until ctx ends.
func (d *fileDriver) startUpload(ctx context.Context, session string, startedAt []byte) error {
	d.uploads.forget(ctx, session)
	upload, err := d.fs.WithAttrs(ctx, session, map[string][]byte{distpath.StartedAt: nonNil(startedAt)}, true)
	if err == nil {
		d.uploads.put(ctx, session, upload)
	}
	return err
}

// putUploadFile writes any file of an upload except its start time.
func (d *fileDriver) putUploadFile(ctx context.Context, path string, u distpath.Upload, content []byte) error {
	switch alg, offset, ok := u.HashState(); {
	case u.Rest == distpath.Data:
		return d.putUploadData(ctx, u, content)
	case !ok:
		return errUploadPath(path)
	case offset == 0:
		return nil
	default:
		attrs := map[string][]byte{hashStateAttr(alg): encodeHashState(offset, content)}
		if d.fs.StageAttrs(u.Session, attrs) {
			return nil
		}
		// The registry stores a hash state once more after it has closed the upload's data file.
		upload, err := d.lookupUpload(ctx, u.Session)
		if errors.Is(err, driverfs.ErrNotExist) || (err == nil && !upload.Info().Open) {
			return nil
		}
		if err != nil {
			return err
		}
		d.uploads.forget(ctx, u.Session)
		err = d.fs.SetAttrs(ctx, u.Session, attrs, false)
		if errors.Is(err, driverfs.ErrNotExist) {
			return nil
		}
		return err
	}
}

func (d *fileDriver) putUploadData(ctx context.Context, u distpath.Upload, content []byte) error {
	d.uploads.forget(ctx, u.Session)
	w, err := d.fs.Create(ctx, u.Session)
	if err != nil {
		return err
	}
	_, err = w.Write(content)
	if err == nil {
		err = w.Commit(ctx)
	}
	return errors.Join(err, w.Close())
}

// moveUpload moves the data of an upload, unless it has the wrong digest, or differs from the
// version that the request has verified.
func (d *fileDriver) moveUpload(ctx context.Context, session, to string) error {
	from := session
	verified, _ := d.uploads.get(ctx, session)
	if verified != nil {
		from = verified.Info().Path // For a shared copy, that is its upload.
	}
	d.uploads.forget(ctx, session)
	d.uploads.forget(ctx, from)
	err := d.fs.MoveIf(ctx, from, to, func(upload *driverfs.File) error {
		if verified != nil && !verified.HasContentOf(upload) {
			return errors.New("another request has changed the upload; push the blob again")
		}
		return checkDigest(upload, to)
	})
	if err == nil {
		d.uploads.put(ctx, session, nil)
		d.uploads.put(ctx, from, nil)
	}
	return err
}

func (d *fileDriver) deleteUpload(ctx context.Context, session string) error {
	upload, isKnown := d.uploads.get(ctx, session)
	if isKnown && upload == nil {
		return driverfs.ErrNotExist
	}
	d.uploads.forget(ctx, session)
	if isSharedCopy := isKnown && upload.Info().Path != session; isSharedCopy {
		return nil
	}
	return d.fs.Delete(ctx, session)
}

// openUpload reads a file of an upload.
func (d *fileDriver) openUpload(ctx context.Context, path string, u distpath.Upload, offset, length int64) (io.ReadCloser, error) {
	if u.Rest == distpath.Data {
		return d.readUpload(ctx, u.Session, offset, length)
	}
	b, _, err := d.uploadFile(ctx, path, u)
	if err != nil {
		return nil, err
	}
	b = b[min(offset, int64(len(b))):]
	if length >= 0 {
		b = b[:min(length, int64(len(b)))]
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

func (d *fileDriver) statUpload(ctx context.Context, path string, u distpath.Upload) (fileInfo, error) {
	children, info, err := d.uploadChildren(ctx, u)
	if err != nil {
		return fileInfo{}, err
	}
	if u.Rest == "" || len(children) > 0 {
		return fileInfo{path: path, dir: true, mtime: info.Mtime.Time()}, nil
	}
	if u.Rest == distpath.Data {
		if info.Open || info.Quarantined {
			return fileInfo{}, notFound(path)
		}
		return fileInfo{path: path, size: info.Size, mtime: info.Mtime.Time()}, nil
	}
	b, info, err := d.uploadFile(ctx, path, u)
	if err != nil {
		return fileInfo{}, err
	}
	return fileInfo{path: path, size: int64(len(b)), mtime: info.Mtime.Time()}, nil
}

// uploadChildren lists the entries of a directory of an upload. It returns none for a file.
func (d *fileDriver) uploadChildren(ctx context.Context, u distpath.Upload) (children []driverfs.Entry, info driverfs.Info, err error) {
	upload, err := d.lookupUpload(ctx, u.Session)
	if err != nil {
		return nil, driverfs.Info{}, err
	}
	attrs, info := upload.Attrs(), upload.Info()
	add := func(name string, kind format.Kind, size int64) {
		children = append(children, driverfs.Entry{Name: name, Kind: kind, Size: size, Mtime: info.Mtime})
	}
	if u.Rest == "" && !info.Open && !info.Quarantined {
		add(distpath.Data, format.KindFile, info.Size)
	}
	for name, value := range attrs {
		alg, isState := strings.CutPrefix(name, distpath.HashStates+"/")
		off, state, _ := decodeHashState(value)
		switch {
		case !isState:
		case u.Rest == "":
			add(distpath.HashStates, format.KindDir, 0)
		case u.Rest == distpath.HashStates:
			add(alg, format.KindDir, 0)
		case u.Rest == name:
			add(off, format.KindFile, int64(len(state)))
		}
	}
	if v, ok := attrs[distpath.StartedAt]; ok && u.Rest == "" {
		add(distpath.StartedAt, format.KindFile, int64(len(v)))
	}
	return children, info, nil
}

func nonNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}
