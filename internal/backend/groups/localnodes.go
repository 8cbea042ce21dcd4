package groups

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// neighbours are the nodes on this machine. They answer LOOKUP with the file and the
// offset of a record, so content that the operating system has in memory can be read without
// a socket. The caller verifies what it reads.
type neighbours struct {
	mu    sync.Mutex
	known map[string]neighbour // by address
}

type neighbour struct {
	readable bool // as far as is known
	until    time.Time
}

const (
	// minNeighbour is the size from which a record is worth a LOOKUP, in bytes.
	minNeighbour = 256 << 10
	// neighbourTTL is how long the result of readable is cached.
	neighbourTTL = time.Minute
	// localTimeout bounds the search for a record.
	localTimeout = 5 * time.Second
)

var errNotInMemory = errors.New("the operating system does not have it in memory")

// OpenLocal implements replica.LocalStore for the records of nodes whose files this process
// can read.
func (s *Store) OpenLocal(ctx context.Context, group uint32, key string, size int) (_ io.ReaderAt, err error) {
	n := &s.neighbours
	if size < minNeighbour || !format.IsChunk(key) {
		return nil, replica.ErrNotLocal
	}
	v, err := s.places[group].view(ctx)
	if err != nil {
		return nil, err
	}
	id := s.sessions[group].Key(key)
	ref, ok := v.routes.Owner(id)
	if !ok || !v.plain() || !n.readable(s, ref.Remote) {
		return nil, replica.ErrNotLocal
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
		n.note(ref.Remote, false)
		return nil, replica.ErrNotLocal
	}
	return r, nil
}

// readable reports whether a node is on this machine and its files can be read, as far as is
// known.
func (n *neighbours) readable(s *Store, address string) bool {
	n.mu.Lock()
	known, ok := n.known[address]
	n.mu.Unlock()
	if ok && time.Now().Before(known.until) {
		return known.readable
	}
	here := s.client.OnThisMachine(address)
	n.note(address, here)
	return here
}

func (n *neighbours) note(address string, readable bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.known == nil {
		n.known = make(map[string]neighbour)
	}
	n.known[address] = neighbour{readable, time.Now().Add(neighbourTTL)}
}

// fileRange reads a file from an offset on. It opens the file for each read, so that a
// slow client does not keep a file that the node has removed.
type fileRange struct {
	path   string
	offset int64
}

// ReadAt implements io.ReaderAt; it does not wait for the disk.
func (r fileRange) ReadAt(p []byte, offset int64) (int, error) {
	if !readCached(r.path, p, r.offset+offset) {
		return 0, errNotInMemory
	}
	return len(p), nil
}
