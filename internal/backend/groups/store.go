package groups

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// KV is a kv.Store that keeps its records in groups of Elliptics nodes. It has a separate session
// for each group, because package quorum forms the quorums.
type KV struct {
	*kv.Spaces
	client     *elliptics.Client
	groups     []uint32
	sessions   map[uint32]*elliptics.Session
	raw        map[uint32]*elliptics.Session // like KV.sessions, but with checksum verification disabled
	limiters   map[uint32]*limiter
	placements map[uint32]*placement

	maxRequests int  // see Options.OtherRequests
	embedded    bool // see Options.Embedded
	removed     int  // see Options.RemovedGroups
	localNodes  localNodes
	tracer      kv.Tracer // traces the requests; nil without tracing
}

var (
	_ kv.Placer       = (*KV)(nil)
	_ kv.SyncTracker  = (*KV)(nil)
	_ kv.Batcher      = (*KV)(nil)
	_ kv.IdleReporter = (*KV)(nil)
)

// Options configure a KV.
type Options struct {
	Groups    []uint32
	Namespace string // prefixed to all keys
	// Timeout bounds the wait for a reply from a node; 0 means the client's WaitTimeout.
	Timeout time.Duration
	// ContentRequests is the maximum number of parallel chunk requests to each group. OtherRequests
	// is the same limit for all other requests.
	ContentRequests, OtherRequests int
	// NoChecksum disables the checksums of the nodes.
	NoChecksum bool
	// Embedded is true if the only node is the embedded node of a registry.
	Embedded bool
	// RemovedGroups counts the groups that the operator has removed from the store on purpose.
	RemovedGroups int
}

// OptionsFor returns the options that the driver's parameters specify, with defaults for the
// parameters that are not set.
func OptionsFor(d config.Driver) Options {
	d = d.WithDefaults()
	return Options{
		Groups: d.Groups, Namespace: d.Namespace, Timeout: d.WaitTimeout,
		ContentRequests: d.IOThreads, OtherRequests: d.NonblockingIOThreads,
		NoChecksum: d.Flag(config.FlagNoChecksum), RemovedGroups: d.RemovedGroups,
	}
}

// Connects counts the times that the client has connected to a node to which it had no connection.
func Connects(client *elliptics.Client) (n uint64) {
	for _, r := range client.Remotes() {
		n += r.Connects
	}
	return n
}

// New returns a store that uses the given client. The store does not need to be closed.
func New(client *elliptics.Client, opt Options) *KV {
	var flags wire.IOFlags
	if opt.NoChecksum {
		flags = wire.IONoChecksum
	}
	s := &KV{
		client: client, groups: opt.Groups, maxRequests: opt.OtherRequests, embedded: opt.Embedded, removed: opt.RemovedGroups,
		sessions: make(map[uint32]*elliptics.Session), raw: make(map[uint32]*elliptics.Session),
		limiters: make(map[uint32]*limiter), placements: make(map[uint32]*placement),
	}
	s.Spaces = kv.NewSpaces(opt.Groups, s.tryWrite)
	for _, g := range opt.Groups {
		sess := client.NewSession(g).WithNamespace(opt.Namespace).WithIOFlags(flags)
		if opt.Timeout > 0 {
			sess = sess.WithTimeout(opt.Timeout)
		}
		s.sessions[g], s.raw[g] = sess, sess.WithIOFlags(wire.IONoChecksum)
		s.limiters[g] = newLimiter(opt)
		s.placements[g] = newPlacement(client, sess, g)
		s.placements[g].replicated = len(opt.Groups) > 1
		s.placements[g].usesMarkers = len(opt.Groups) > 1 || !opt.Embedded
	}
	return s
}

func (s *KV) Groups() []uint32 { return s.groups }

// Properties implements kv.Store.
func (s *KV) Properties() kv.Properties {
	return kv.Properties{Partitioned: true, Embedded: s.embedded, RemovedGroups: s.removed, MaxRequests: s.maxRequests}
}

func (s *KV) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if size > 0 && format.IsChunk(key) {
		// Skip the node's checksums for a partial read of a chunk, because package quorum verifies
		// the blocks itself. A read of an entire chunk (size 0) does use the node's checksums,
		// because its only purpose is to check the data on disk.
		return s.Salvage(ctx, group, key, offset, size)
	}
	v, err := s.read(ctx, s.sessions[group], group, key, offset, size)
	if kv.IsNotFound(err) && format.IsChunk(key) {
		// The node may belong to a member of a Raft cluster that has missed this chunk. Such a node
		// fetches the chunk from the other members, but only for a read without checksums. Salvage
		// sends such a read.
		return s.Salvage(ctx, group, key, offset, size)
	}
	return v, err
}

// Salvage is like Read, but skips the node's checksums, so that a damaged record can be read. The
// damaged parts of the result contain wrong bytes or zeros. While the group is unbalanced and reads
// go to several nodes, Salvage verifies the checksums just as Read does.
func (s *KV) Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	return s.read(ctx, s.raw[group], group, key, offset, size)
}

func (s *KV) read(ctx context.Context, sess *elliptics.Session, group uint32, key string, offset, size uint64) (_ kv.Value, err error) {
	ctx, end := s.begin(ctx, "read", group, key)
	defer func() { end(err) }()
	release, err := s.limiters[group].acquire(ctx, group, key)
	if err != nil {
		return kv.Value{}, err
	}
	defer release()
	p := s.placements[group]
	id := sess.Key(key)
	v, err := p.viewForRead(ctx, id)
	if err != nil {
		return kv.Value{}, err
	}
	if v.ownerOnly() {
		val, err := value(v.owner(sess, id).Read(ctx, id, offset, size))
		if !v.mayBeDiverted(key, err) {
			return val, err
		}
	}
	return p.readUnbalanced(ctx, v, key, offset, size)
}

// value converts the result of an Elliptics read to a kv.Value. It reports an empty record as not
// found, because Move leaves an empty record in place of each record that it has moved.
func value(rec *elliptics.Record, err error) (kv.Value, error) {
	if err != nil {
		return kv.Value{}, err
	}
	if rec.TotalSize == 0 {
		rec.Release()
		return kv.Value{}, wire.ErrNotFound
	}
	return kv.NewValue(rec.Data, rec.TotalSize, rec.Release), nil
}

func (s *KV) Write(ctx context.Context, group uint32, key string, w kv.Write) (err error) {
	ctx, end := s.begin(ctx, "write", group, key)
	defer func() {
		s.Wrote(ctx, group, w.Data, err)
		end(err)
	}()
	release, err := s.limiters[group].acquire(ctx, group, key)
	if err != nil {
		return err
	}
	defer release()
	p := s.placements[group]
	v, err := p.viewForWrite(ctx)
	if err != nil {
		return err
	}
	sess := s.sessions[group]
	id := sess.Key(key)
	isChunk := format.IsChunk(key)
	if err := p.checkWritable(v, id, isChunk); err != nil {
		return err
	}
	nodes := v.writers(id, isChunk)
	if !v.ownerOnly() && (w.IfNotNewer || w.IfSum != nil) {
		for _, ref := range nodes {
			err := p.retryOnDisconnect(ctx, v, func(v *view) error { return p.copyNewestTo(ctx, v, id, ref, w.IfSum != nil) })
			if err != nil {
				return err
			}
		}
	}
	req := request(ctx, w)
	if len(nodes) < 2 {
		_, err = v.owner(sess, id).Write(ctx, id, req)
	} else {
		err = writeBoth(ctx, sess, nodes, id, req)
	}
	if err != nil {
		return err
	}
	return p.confirmWrite(ctx, v, id, isChunk)
}

func (s *KV) tryWrite(ctx context.Context, group uint32, size int64) error {
	v, err := s.placements[group].viewForWrite(ctx)
	if err != nil {
		return err
	}
	sess := s.sessions[group]
	id := sess.Key(kv.ProbeKey)
	owner := v.owner(sess, id)
	if _, err = owner.Write(ctx, id, elliptics.Write{Data: [][]byte{make([]byte, size)}}); err == nil {
		_, _ = owner.Remove(ctx, id) // if this fails, the next probe overwrites the record
	}
	return err
}

func request(ctx context.Context, w kv.Write) elliptics.Write {
	req := elliptics.Write{
		Data:       w.Data,
		Timestamp:  kv.WireTime(w.Timestamp),
		UserFlags:  w.Flags,
		IfChecksum: w.IfSum,
		UseReserve: kv.UsesReserve(ctx),
		Reclaim:    kv.Reclaims(ctx),
	}
	if w.Append {
		// Disable the node's checksum for an append. Otherwise dnet_ioserv would read the whole
		// journal at each append and compute a new checksum over it, which would hide any existing
		// damage from the node. Disabling the checksum is safe because each entry has its own.
		req.Flags |= wire.IOAppend | wire.IONoChecksum
	}
	if w.IfNotNewer {
		req.Flags |= wire.IOCASTimestamp
	}
	return req
}

// Remove fails while the group is unbalanced, because the record may also be on a node other than
// its owner and would reappear from that node.
func (s *KV) Remove(ctx context.Context, group uint32, key string) (err error) {
	ctx, end := s.begin(ctx, "remove", group, key)
	defer func() { end(err) }()
	release, err := s.limiters[group].acquire(ctx, group, key)
	if err != nil {
		return err
	}
	defer release()
	v, err := s.placements[group].viewForWrite(ctx)
	if err == nil {
		err = v.checkBalanced()
	}
	if err != nil {
		return err
	}
	sess := s.sessions[group]
	id := sess.Key(key)
	_, err = v.owner(sess, id).Remove(ctx, id)
	return err
}
