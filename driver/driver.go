package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/base"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/sirupsen/logrus"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distlog"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Name is the name of the driver in a configuration: storage.elliptics.
const Name = "elliptics"

func init() { factory.Register(Name, driverFactory{}) }

type driverFactory struct{}

// Create returns a driver with its own client, configured by the storage.elliptics section. It
// waits up to waittimeout for a quorum, because Distribution's tools give up at the first error.
// Without a quorum, it still returns the driver, which starts to work once there is one. For
// parameters from AsParameters, it returns the driver that they hold. The driver logs to
// Distribution's log.
func (driverFactory) Create(ctx context.Context, parameters map[string]any) (storagedriver.StorageDriver, error) {
	if d, ok := parameters[driverKey].(*Driver); ok {
		return d, nil
	}
	p, err := config.ParseParameters(parameters)
	if err != nil {
		return nil, err
	}
	if p.Embedded != "" {
		return nil, fmt.Errorf("storage.%s.embedded: this program has no embedded node; set storage.%s.nodes", Name, Name)
	}
	logger := slog.New(distlog.Handler(logrus.StandardLogger()))
	cfg, err := p.ClientConfig(logger)
	if err != nil {
		return nil, err
	}
	client, err := elliptics.New(cfg)
	if err != nil {
		return nil, err
	}
	mode := modeFor(ctx)
	d, err := makeDriver(ctx, client, p, Options{Mode: mode, Logger: logger}, client.Close)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	err = awaitQuorum(ctx, client, d.files.store, p)
	switch {
	case err != nil && mode == Collect:
		logger.Error("garbage collection needs every group; start the missing servers", "error", err)
	case err != nil:
		logger.Error("the storage cannot be reached yet", "error", err)
	}
	if mode == Serve {
		d.files.startBackground(ctx, client)
	}
	return d, nil
}

// modeFor returns the mode for the context that the factory has received. Distribution's registry
// passes its application. Its garbage-collect does not identify itself, so every other caller gets
// the mode that is safe for a collection.
func modeFor(ctx context.Context) Mode {
	if _, isRegistry := ctx.(http.Handler); isRegistry {
		return Serve
	}
	return Collect
}

// awaitQuorum waits until the client has connected to or tried each group, and enough groups
// respond. After waittimeout, it returns the last error.
func awaitQuorum(ctx context.Context, client *elliptics.Client, s *store.Records, p config.Parameters) error {
	waitCtx, cancel := context.WithTimeout(ctx, cmp.Or(p.WaitTimeout, 5*time.Second))
	defer cancel()
	for {
		_ = client.Wait(waitCtx, p.Groups...) // Check returns a more detailed error.
		err := s.Check(ctx)
		if err == nil || waitCtx.Err() != nil {
			return err
		}
		_ = sleep.For(waitCtx, 50*time.Millisecond)
	}
}

// driverKey is the name of the parameter whose value is an existing driver. Configuration files and
// environment variables cannot contain a value of that type.
const driverKey = "driver"

// AsParameters returns parameters for which Distribution's factory returns d. It is meant for
// programs that create the driver before Distribution's app.
func (d *Driver) AsParameters() map[string]any { return map[string]any{driverKey: d} }

// Driver implements Distribution's StorageDriver. The embedded base.Base validates paths, and
// records metrics and traces.
type Driver struct {
	base.Base
	files *fileDriver
}

// New returns a driver that uses the client. The driver stops when ctx ends or Close is called, and
// does not close the client. New does not wait for a server.
func New(ctx context.Context, client *elliptics.Client, p Parameters, opt Options) (*Driver, error) {
	if client == nil {
		return nil, fmt.Errorf("storage.%s: a client is needed", Name)
	}
	if err := p.check(); err != nil {
		return nil, fmt.Errorf("storage.%s: %w", Name, err)
	}
	d, err := makeDriver(ctx, client, config.Parameters{Driver: config.Driver(p).WithDefaults()}, opt, func() error { return nil })
	if err != nil {
		return nil, err
	}
	d.files.startBackground(ctx, client)
	return d, nil
}

// makeDriver returns a driver whose background work has not started. The defaults of p must be
// applied already. The driver calls atEnd when it stops.
func makeDriver(ctx context.Context, client *elliptics.Client, p config.Parameters, opt Options, atEnd func() error) (*Driver, error) {
	f, err := newFileDriver(groups.New(client, groups.OptionsFor(p.Driver)), p.Driver, opt)
	if err != nil {
		return nil, err
	}
	f.atEnd = atEnd
	f.stopCatchingUp = startCatchingUp(f.store, opt.Mode, p, func() uint64 { return groups.Connects(client) })
	f.stop = context.AfterFunc(ctx, f.close)
	return &Driver{base.Base{StorageDriver: f}, f}, nil
}

func newFileDriver(replicas kv.Store, p config.Driver, opt Options) (*fileDriver, error) {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	records, err := store.New(replicas, store.Options{
		ChunkSize:    p.ChunkSize,
		TrashGrace:   p.TrashGrace,
		AllGroups:    opt.Mode == Collect,
		NoCompaction: opt.Mode == Collect, // A dry run must not write.
		ReadOrder:    p.ReadOrder(),
		Logger:       opt.Logger,
		Now:          opt.Now,
	})
	if err != nil {
		return nil, fmt.Errorf("storage.%s: %w", Name, err)
	}
	return &fileDriver{store: records, fs: driverfs.New(records), limit: newLimiter(p.MaxThreads), mode: opt.Mode, logger: opt.Logger, now: opt.Now}, nil
}

// Close stops the driver and its background work. All acknowledged writes have been stored.
func (d *Driver) Close() error {
	d.files.stop()
	d.files.close()
	return nil
}

// ReaderRange returns a reader for length bytes of a file from offset; a negative length means to
// the end. Unlike Reader, it does not read ahead beyond the range.
func (d *Driver) ReaderRange(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if !storagedriver.PathRegexp.MatchString(path) {
		return nil, storagedriver.InvalidPathError{Path: path, DriverName: Name}
	}
	if offset < 0 {
		return nil, storagedriver.InvalidOffsetError{Path: path, Offset: offset, DriverName: Name}
	}
	return d.files.reader(ctx, path, offset, length)
}

// EmptyTrash removes content that was deleted longer than TrashGrace ago, and returns the number of
// removed chunks. A registry, and every driver from New, also does this periodically.
func (d *Driver) EmptyTrash(ctx context.Context) (chunks int, err error) {
	r, err := d.files.store.EmptyTrash(ctx)
	return r.Chunks, err
}

// fileDriver implements the driver's operations. Driver wraps it in base.Base.
type fileDriver struct {
	store   *store.Records
	fs      *driverfs.FS // the file system on top of store
	atEnd   func() error
	limit   limiter
	mode    Mode
	logger  *slog.Logger
	now     func() time.Time
	stop    func() bool
	uploads uploadCache

	stopCatchingUp func()

	mu             sync.Mutex // guards the following fields
	isClosed       bool
	stopBackground func() // nil without background work
}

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
	if err := d.renewFound(ctx, p, f.Info()); err != nil {
		return nil, distributionError(p, err)
	}
	b, err := f.Content(ctx)
	return b, distributionError(p, err)
}

func (d *fileDriver) PutContent(ctx context.Context, p string, content []byte) error {
	// When a client disconnects, the registry still stores the state of the upload, using the
	// canceled context of the request. Ignore the cancellation, because the registry would discard
	// the upload if this write failed.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), putTimeout)
	defer cancel()
	leave, err := d.begin(ctx, p)
	if err != nil {
		return err
	}
	defer leave()
	if u, ok := distpath.ParseUpload(p); ok {
		return distributionError(p, d.putUploadFile(ctx, p, u, content))
	}
	return distributionError(p, d.fs.Put(ctx, p, content))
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
			err = d.renewFound(ctx, p, info)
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
