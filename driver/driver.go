package driver

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/base"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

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
	replicas := groups.New(client, groups.OptionsFor(p.Driver))
	f, err := newFileDriver(replicas, p, opt)
	if err != nil {
		return nil, err
	}
	f.atEnd = atEnd
	f.stopCatchingUp = startCatchingUp(f.store, opt.Mode, p, func() uint64 { return groups.Connects(client) })
	if opt.Mode == Serve {
		f.stopMetrics = exportMetrics(client, replicas, f.store, p.CatchUpLimit() > 0)
	}
	f.stop = context.AfterFunc(ctx, f.close)
	return &Driver{base.Base{StorageDriver: f}, f}, nil
}

func newFileDriver(replicas kv.Store, p config.Parameters, opt Options) (*fileDriver, error) {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	records, err := store.New(replicas, store.Options{
		ChunkSize:    p.ChunkSize,
		TrashGrace:   p.TrashGrace,
		WriteMemory:  p.WriteMemory,
		ReadMemory:   p.ReadMemory,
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
	return r.Chunks, withRemedy(err)
}

// fileDriver implements the driver's operations. Driver wraps it in base.Base.
type fileDriver struct {
	store     *store.Records
	fs        *driverfs.FS // the file system on top of store
	atEnd     func() error
	limit     limiter
	mode      Mode
	logger    *slog.Logger
	now       func() time.Time
	stop      func() bool
	uploads   uploadCache
	readBacks requestMap[*readBack]
	// foundManifests has the links of the manifests that each PUT request has looked up.
	foundManifests requestMap[struct{}]

	stopCatchingUp func()
	stopMetrics    func() // nil without metrics

	mu             sync.Mutex // guards the following fields
	isClosed       bool
	stopBackground func() // nil without background work
}
