package engine

import (
	"context"
	"errors"
	"slices"
	"syscall"
)

// ErrOnlyCached means that a record is damaged on the disk, but still intact in the page cache.
var ErrOnlyCached = errors.New("the only intact copy is in the page cache")

// readFunc fills b from an offset of a segment.
type readFunc func(g *segment, b []byte, pos uint64) error

// CheckDisk verifies the disk's copy of a record's cached parts, and returns ErrOnlyCached if
// Rewrite should repair it. It leaves all other damage to an ordinary read, which should follow, so
// that each byte is read from the disk only once. Without direct reads, it finds nothing.
func (s *DB) CheckDisk(ctx context.Context, key Key) error {
	snap, err := s.Newest(ctx, key)
	if err != nil {
		return err
	}
	defer snap.Close()
	var verdict error
	for _, e := range snap.rec.extents {
		if !snap.isSyncedAndCached(e) {
			continue
		}
		err := snap.verify(ctx, e, s.opt.readDirect)
		if err == nil || errors.Is(err, errors.ErrUnsupported) {
			continue
		}
		// DB.read would probe the disk, and could evict the last intact copy.
		if snap.verify(ctx, e, readFull) != nil {
			return context.Cause(ctx)
		}
		if errors.Is(err, syscall.EIO) && !s.probeDisk(s.isDirectlyReadable) {
			return err // A write to an unavailable disk would make the store read-only.
		}
		verdict = ErrOnlyCached
	}
	return verdict
}

func (p *Snapshot) isSyncedAndCached(e extent) bool {
	g, err := p.segmentOf(e)
	if err != nil {
		return false
	}
	size := frameSize(e.dataLen)
	p.store.mu.Lock()
	isSynced := e.pos+size <= g.synced
	p.store.mu.Unlock()
	return isSynced && mayBeCached(g.file, int64(e.pos), int64(size))
}

// verify compares an extent, as the given function reads it, with its checksums.
func (p *Snapshot) verify(ctx context.Context, e extent, read readFunc) error {
	view := &Snapshot{store: p.store, key: p.key, rec: p.rec, read: read}
	piece := make([]byte, min(e.n, copyPiece))
	for off := uint64(0); off < e.n; off += copyPiece {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := view.readExtent(e, off, piece[:min(e.n-off, copyPiece)]); err != nil {
			return err
		}
	}
	return nil
}

func (s *DB) isDirectlyReadable(g *segment, pos int64) bool {
	return s.opt.readDirect(g, make([]byte, 1), uint64(pos)) == nil
}

// Rewrite repairs a record after ErrOnlyCached. Like compaction, it copies the newest version to
// the end of the log, so the record does not change. It returns when the copy is durable.
func (s *DB) Rewrite(ctx context.Context, key Key) error {
	snap, err := s.Newest(ctx, key)
	if err != nil {
		return err
	}
	defer snap.Close()
	if !s.HasRoom(int64(snap.Info().Size)) { // The reserve is only for work that releases space.
		return ErrNoSpace
	}
	var emptied []*segment
	for _, e := range snap.rec.extents {
		g, err := snap.segmentOf(e)
		if err != nil {
			return err
		}
		if slices.Contains(emptied, g) {
			continue
		}
		if _, err := s.move(ctx, g, &frame{key: key, kind: kindPut}, false); err != nil {
			return err
		}
		emptied = append(emptied, g)
	}
	if err := s.flush(ctx); err != nil {
		return err
	}
	file, offset := snap.Position()
	s.opt.Logger.Warn("a record was damaged on the disk, and was stored again from the page cache; check the disk", "directory", s.dir, "file", file, "at", offset)
	return nil
}
