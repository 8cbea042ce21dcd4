package node

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// backend is one directory of records, which may be enabled or disabled.
type backend struct {
	node  *Node
	id    uint32
	group uint32
	dir   string
	queue *keyQueue

	readOnly  atomic.Bool
	delay     atomic.Int64 // artificial delay before each request, as a time.Duration
	prefix    string       // absolute directory, prepended to file names in replies
	control   sync.Mutex   // serializes state changes of the backend
	iterators iterators

	replicator atomic.Pointer[nodelink.Replicator] // nil unless the group is replicated

	mu         sync.Mutex
	store      *engine.DB // nil while the backend is disabled or closing
	users      int        // reference count of the field store
	unused     sync.Cond  // signaled when the reference count reaches 0
	ids        []wire.ID
	state      wire.BackendState
	started    time.Time // when the backend was last opened
	startErr   wire.Status
	compact    context.CancelFunc // non-nil while a requested compaction is running
	reopened   time.Time          // when reopenDamaged last reopened the store; guarded by control
	wasDamaged atomic.Bool        // reopenDamaged was called
}

func newBackend(n *Node, cfg Backend) *backend {
	b := &backend{node: n, id: cfg.ID, group: cfg.Group, dir: cfg.Dir}
	if abs, err := filepath.Abs(cfg.Dir); err == nil {
		b.prefix = abs + string(filepath.Separator)
	}
	b.iterators.stopping = n.stopping
	b.readOnly.Store(cfg.ReadOnly)
	b.queue = newKeyQueue((*request).start)
	b.unused.L = &b.mu
	return b
}

// open opens the store. The caller must then announce the backend to clients.
func (b *backend) open() error {
	b.setState(wire.BackendActivating)
	err := b.openStore()
	b.iterators.open()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.started = time.Now()
	b.state, b.startErr = wire.BackendEnabled, wire.OK
	if err != nil {
		b.state, b.startErr = wire.BackendDisabled, wire.ErrIO
	}
	return err
}

func (b *backend) openStore() error {
	if err := b.node.cfg.checkClaim(); err != nil {
		return err
	}
	if err := engine.MakeDir(b.dir); err != nil {
		return fmt.Errorf("backend %d (group %d): %w", b.id, b.group, err)
	}
	ids, err := loadIDs(b.dir, b.node.log)
	if err != nil {
		return fmt.Errorf("backend %d (group %d): %w", b.id, b.group, err)
	}
	opt := engine.Options{
		Sync:         engine.SyncMode(b.node.cfg.Sync),
		SyncInterval: b.node.cfg.SyncInterval,
		MinFree:      b.node.cfg.MinFree,
		Budget:       b.node.cfg.Budget,
		AcceptLoss:   b.node.cfg.AcceptLoss,
		NoGaps:       b.node.cfg.NoGaps,
		Starting:     b.node.opening,
		OnDamage:     b.reopenDamaged,
		OnCorrupt:    b.node.reportCorrupt,
		CanSalvage:   hasOwnChecksums,
		Writes:       &b.node.writes,
		Used:         slices.Contains(b.node.cfg.used, b.group),
		Logger:       b.node.log.With("backend", b.id, "group", b.group),
	}
	if b.node.cfg.readOnly {
		opt.ReadOnly, opt.MinFree = true, 1 // 1 byte disables the disk reserve, whereas 0 selects the default
	}
	if c := b.node.cfg.claim; c != nil {
		opt.Fence = c.Check
	}
	if report := b.node.cfg.Progress; report != nil {
		opt.Progress = func(done, total int64) { report(b.group, done, total) }
	}
	if edit := b.node.cfg.engineOptions; edit != nil {
		edit(Backend{ID: b.id, Group: b.group, Dir: b.dir}, &opt)
	}
	store, err := engine.Open(b.dir, opt)
	if err != nil {
		return fmt.Errorf("backend %d (group %d): %w", b.id, b.group, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ids, b.store = ids, store
	return nil
}

// registryFlags is the upper half of the user flags of a registry's records.
const registryFlags = 0x454c5247 // "ELRG"

// hasOwnChecksums reports whether a record's readers would notice zeros in place of a bad sector.
func hasOwnChecksums(userFlags uint64) bool { return userFlags>>32 == registryFlags }

// close rejects further requests, waits for the requests that are using the store, and then closes
// the store.
func (b *backend) close() error {
	b.mu.Lock()
	store := b.store
	b.store, b.state = nil, wire.BackendDeactivating
	if b.compact != nil {
		b.compact()
	}
	b.mu.Unlock()
	b.iterators.close()
	b.mu.Lock()
	for b.users > 0 {
		b.unused.Wait()
	}
	b.mu.Unlock()
	defer b.setState(wire.BackendDisabled)
	if store == nil {
		return nil
	}
	if err := store.Close(); err != nil {
		return fmt.Errorf("backend %d (group %d): %w", b.id, b.group, err)
	}
	return nil
}

func (b *backend) setState(s wire.BackendState) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.state = s
}

// acquire returns the store, which stays open until release is called. It returns nil if the
// backend is disabled or closing.
func (b *backend) acquire() *engine.DB {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.store != nil {
		b.users++
	}
	return b.store
}

// hold increments the reference count of the store. The caller must have acquired the store
// already.
func (b *backend) hold() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.users++
}

func (b *backend) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.users--
	if b.users == 0 {
		b.unused.Broadcast()
	}
}

// announced returns the ring IDs that are announced to clients. It returns no IDs for a disabled
// backend.
func (b *backend) announced() []wire.ID {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state != wire.BackendEnabled {
		return nil
	}
	return b.ids
}

// backendFor selects the backend for a request, and acquires its store. A request with
// wire.FlagDirectBackend names its backend in the header. Any other request goes to the backend
// that owns the header's ID on the group's ring. Both results are nil if no backend is available.
func (n *Node) backendFor(h *wire.Header) (*backend, *engine.DB) {
	var b *backend
	if h.Flags&wire.FlagDirectBackend != 0 {
		if h.Backend >= 0 {
			b = n.backend(uint32(h.Backend))
		}
	} else {
		b = n.ring.Load().owner(h.Group, &h.ID)
	}
	if b == nil {
		return nil, nil
	}
	store := b.acquire()
	if store == nil {
		return nil, nil
	}
	return b, store
}
