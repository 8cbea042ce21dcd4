package driver

import (
	"context"
	"errors"
	"io"
	"net/http"
	"path"
	"strings"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var _ storagedriver.StorageDriver = (*fileDriver)(nil)

func (d *fileDriver) Name() string { return Name }

// putTimeout limits the duration of PutContent. The limit is needed because PutContent ignores the
// cancellation of its context.
const putTimeout = time.Minute

// begin validates the paths of an operation and waits for the limiter. If err is nil, the caller
// must call leave.
func (d *fileDriver) begin(ctx context.Context, paths ...string) (leave func(), err error) {
	for _, p := range paths {
		if err := checkPath(p); err != nil {
			return nil, err
		}
	}
	if d.mode == Collect {
		if err := d.store.Groups().CheckListed(ctx); err != nil {
			return nil, err
		}
	}
	return d.limit.enter(ctx)
}

// checkPath rejects `.` and `..`, which Distribution's path expression allows.
func checkPath(p string) error {
	for name := range strings.SplitSeq(p, "/") {
		if name == "." || name == ".." {
			return storagedriver.InvalidPathError{Path: p, DriverName: Name}
		}
	}
	return nil
}

func (d *fileDriver) GetContent(ctx context.Context, p string) ([]byte, error) {
	leave, err := d.begin(ctx, p)
	if err != nil {
		return nil, err
	}
	defer leave()
	if u, ok := parseUpload(p); ok && u.Rest != distpath.Data {
		b, _, err := d.uploadFile(ctx, p, u)
		return b, distributionError(p, err)
	} else if ok {
		b, err := d.fs.Get(ctx, u.Session)
		return b, distributionError(p, err)
	}
	f, err := d.open(ctx, p)
	if err != nil {
		return nil, distributionError(p, err)
	}
	if err := d.keepFound(ctx, p, f.Info()); err != nil {
		return nil, distributionError(p, err)
	}
	b, err := f.Content(ctx)
	return b, distributionError(p, err)
}

func (d *fileDriver) PutContent(request context.Context, p string, content []byte) error {
	// When a client disconnects, the registry still stores the state of the upload, using the
	// canceled context of the request. Ignore the cancellation, because the registry would discard
	// the upload if this write failed.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(request), putTimeout)
	defer cancel()
	leave, err := d.begin(ctx, p)
	if err != nil {
		return err
	}
	defer leave()
	if u, ok := distpath.ParseUpload(p); ok {
		if u.Rest == distpath.StartedAt {
			return distributionError(p, d.startUpload(request, u.Session, content))
		}
		return distributionError(p, d.putUploadFile(ctx, p, u, content))
	}
	return distributionError(p, d.putFile(ctx, p, content))
}

func (d *fileDriver) Reader(ctx context.Context, p string, offset int64) (io.ReadCloser, error) {
	return d.reader(ctx, p, offset, -1)
}

func (d *fileDriver) reader(ctx context.Context, p string, offset, length int64) (io.ReadCloser, error) {
	leave, err := d.begin(ctx, p)
	if err != nil {
		return nil, err
	}
	defer leave()
	if u, ok := parseUpload(p); ok {
		r, err := d.openUpload(ctx, p, u, offset, length)
		return r, distributionError(p, err)
	}
	r, err := d.openFile(ctx, p, offset, length)
	return r, distributionError(p, err)
}

func (d *fileDriver) openFile(ctx context.Context, p string, offset, length int64) (io.ReadCloser, error) {
	f, err := d.open(ctx, p)
	if err != nil {
		return nil, err
	}
	return f.Reader(ctx, offset, length), nil
}

func (d *fileDriver) open(ctx context.Context, p string) (*driverfs.File, error) {
	f, err := d.fs.Open(ctx, p)
	if errors.Is(err, driverfs.ErrQuarantined) {
		return nil, d.damaged(p)
	}
	return f, err
}

func (d *fileDriver) Stat(ctx context.Context, p string) (storagedriver.FileInfo, error) {
	leave, err := d.begin(ctx, p)
	if err != nil {
		return nil, err
	}
	defer leave()
	if p == "/" { // the health check: a majority of the groups must reply
		if err := d.store.Check(ctx); err != nil {
			return nil, err
		}
		return fileInfo{path: p, dir: true}, nil
	}
	var fi fileInfo
	if u, ok := parseUpload(p); ok {
		fi, err = d.statUpload(ctx, p, u)
	} else {
		var info driverfs.Info
		info, err = d.stat(ctx, p)
		switch {
		case err == nil && info.Open:
			err = driverfs.ErrUnfinished
		case err == nil && info.Quarantined && method(ctx) == http.MethodDelete:
			// The deletion of a damaged blob's link lets collections run again, but Distribution
			// deletes only what it finds. The invalid size keeps the blob out of its caches.
			info.Size = -1
		case err == nil && info.Quarantined:
			err = d.damaged(p)
		}
		if err == nil && !info.Dir {
			err = d.keepFound(ctx, p, info)
		}
		fi = fileInfo{path: p, dir: info.Dir, size: info.Size, mtime: info.Mtime.Time()}
	}
	if err != nil {
		return nil, distributionError(p, err)
	}
	return fi, nil
}

// stat saves the search for a directory at a path where Distribution keeps only files.
func (d *fileDriver) stat(ctx context.Context, p string) (driverfs.Info, error) {
	if !distpath.Parse(p).File {
		return d.fs.Stat(ctx, p)
	}
	f, err := d.fs.Lookup(ctx, p)
	if err != nil {
		return driverfs.Info{}, err
	}
	return f.Info(), nil
}

func (d *fileDriver) List(ctx context.Context, p string) ([]string, error) {
	entries, err := d.list(ctx, p)
	if err != nil {
		return nil, distributionError(p, err)
	}
	paths := make([]string, len(entries))
	for i, e := range entries {
		paths[i] = path.Join(p, e.Name)
	}
	return paths, nil
}

// list returns the entries of a directory as the registry expects them: it hides unfinished files,
// and presents uploads as directories.
func (d *fileDriver) list(ctx context.Context, p string) ([]driverfs.Entry, error) {
	leave, err := d.begin(ctx, p)
	if err != nil {
		return nil, err
	}
	defer leave()
	if u, ok := distpath.ParseUpload(p); ok {
		entries, _, err := d.uploadChildren(ctx, u)
		if err == nil && len(entries) == 0 && u.Rest != "" {
			err = driverfs.ErrNotExist
		}
		return entries, err
	}
	list := d.fs.List
	if d.mode == Collect {
		list = d.fs.ListAll
	}
	entries, err := list(ctx, p)
	if err != nil {
		return nil, err
	}
	shown := entries[:0]
	for _, e := range entries {
		switch {
		case path.Base(p) == distpath.Uploads && distpath.IsUpload(path.Join(p, e.Name)):
			e.Kind, e.Size = format.KindDir, 0
		case e.Kind == format.KindOpen:
			continue
		}
		shown = append(shown, e)
	}
	return shown, nil
}

func (d *fileDriver) Move(ctx context.Context, from, to string) error {
	leave, err := d.begin(ctx, from, to)
	if err != nil {
		return err
	}
	defer leave()
	if _, ok := distpath.ParseUpload(to); ok {
		return errUploadPath(to)
	}
	u, isUpload := parseUpload(from)
	switch {
	case !isUpload:
		return distributionError(from, d.fs.Move(ctx, from, to))
	case u.Rest != distpath.Data:
		return errUploadPath(from)
	}
	return distributionError(from, d.moveUpload(ctx, u.Session, to))
}

func (d *fileDriver) Delete(ctx context.Context, p string) error {
	leave, err := d.begin(ctx, p)
	if err != nil {
		return err
	}
	defer leave()
	if d.mode == Collect {
		ctx = kv.Reclaim(ctx) // Clients' deletions may have used up their part of a full disk's reserve.
	}
	if u, ok := distpath.ParseUpload(p); ok {
		if data, isCopy := u.VerifiedCopy(); isCopy {
			u = distpath.Upload{Session: data.Session}
		}
		if u.Rest != "" { // a single file of an upload cannot be deleted, only the entire upload
			return errUploadPath(p)
		}
		return distributionError(p, d.deleteUpload(ctx, u.Session))
	}
	if err := d.condemn(ctx, p); err != nil {
		return err
	}
	return distributionError(p, d.fs.Delete(ctx, p))
}

func (d *fileDriver) RedirectURL(*http.Request, string) (string, error) { return "", nil }

// fileInfo implements storagedriver.FileInfo.
type fileInfo struct {
	path  string
	dir   bool
	size  int64
	mtime time.Time
}

func (f fileInfo) Path() string       { return f.path }
func (f fileInfo) Size() int64        { return f.size }
func (f fileInfo) ModTime() time.Time { return f.mtime }
func (f fileInfo) IsDir() bool        { return f.dir }
