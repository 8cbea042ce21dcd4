package groups

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// localNodes caches which nodes are on this machine. The registry can read the chunks of such a
// node directly from the node's files, without a socket, if the data is in the page cache. The
// Elliptics command LOOKUP returns the file and the offset to read. Such reads bypass the node's
// checksums, so the caller verifies the data.
type localNodes struct {
	mu    sync.Mutex
	known map[string]localNode // cached results of localNodes.readable, by node address
}

type localNode struct {
	readable bool // the node is on this machine, and opening its files has not failed
	until    time.Time
}

const (
	// minLocalSize is the smallest record, in bytes, for which a LOOKUP and a direct file read are
	// faster than a normal read.
	minLocalSize = 256 << 10
	// localNodeTTL is how long localNodes.readable caches its result for a node.
	localNodeTTL = time.Minute
	// localTimeout is the time limit for looking up the file and offset of a record.
	localTimeout = 5 * time.Second
)

var errNotCached = errors.New("the data is not in the page cache")

// OpenLocal implements kv.Store for the records of nodes whose files this process can read.
func (s *KV) OpenLocal(ctx context.Context, group uint32, key string, size int) (_ io.ReaderAt, err error) {
	n := &s.localNodes
	if size < minLocalSize || !format.IsChunk(key) {
		return nil, kv.ErrNotLocal
	}
	v, err := s.placements[group].view(ctx)
	if err != nil {
		return nil, err
	}
	id := s.sessions[group].Key(key)
	ref, ok := v.routes.Owner(id)
	if !ok || !v.ownerOnly() || !n.readable(s, ref.Remote) {
		return nil, kv.ErrNotLocal
	}
	ctx, end := s.begin(ctx, "lookup", group, key)
	defer func() { end(err) }()
	ctx, cancel := context.WithTimeout(ctx, localTimeout)
	defer cancel()
	found, err := s.sessions[group].WithBackend(ref).Lookup(ctx, id)
	if err != nil {
		return nil, err
	}
	r := fileRange{path: found.Info.Path, offset: int64(found.Info.Offset)}
	if !filepath.IsAbs(r.path) || !canRead(r.path) {
		n.cache(ref.Remote, false)
		return nil, kv.ErrNotLocal
	}
	return r, nil
}

// readable reports whether to try reading a node's files directly. The node must be on this
// machine, and opening its files must not have failed recently.
func (n *localNodes) readable(s *KV, address string) bool {
	n.mu.Lock()
	known, ok := n.known[address]
	n.mu.Unlock()
	if ok && time.Now().Before(known.until) {
		return known.readable
	}
	here := s.client.OnThisMachine(address)
	n.cache(address, here)
	return here
}

func (n *localNodes) cache(address string, readable bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.known == nil {
		n.known = make(map[string]localNode)
	}
	n.known[address] = localNode{readable, time.Now().Add(localNodeTTL)}
}

// fileRange reads a file, starting at an offset. It opens the file for each read, so that a slow
// client does not keep a file open after the node has removed it.
type fileRange struct {
	path   string
	offset int64
}

// ReadAt implements io.ReaderAt. It never waits for the disk, and fails with errNotCached unless
// all of the data is in the page cache.
func (r fileRange) ReadAt(p []byte, offset int64) (int, error) {
	if !readCached(r.path, p, r.offset+offset) {
		return 0, errNotCached
	}
	return len(p), nil
}
