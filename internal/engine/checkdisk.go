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
		err := snap.verifyCached(ctx, e)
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

// verifyCached verifies the disk's copy of an extent's cached blocks. A cold extent often has a few
// of them, because the kernel reads ahead of the previous one.
func (p *Snapshot) verifyCached(ctx context.Context, e extent) error {
	for _, part := range p.cachedParts(e) {
		if err := p.verify(ctx, part, p.store.opt.readDirect); err != nil {
			return err
		}
	}
	return nil
}

// cachedParts returns the runs of blocks in a synced extent that the page cache may hold a part of.
// The frame's header counts as a part of the first block.
func (p *Snapshot) cachedParts(e extent) (parts []extent) {
	g, err := p.segmentOf(e)
	if err != nil {
		return nil
	}
	p.store.mu.Lock()
	isSynced := e.pos+frameSize(e.dataLen) <= g.synced
	p.store.mu.Unlock()
	if !isSynced {
		return nil
	}
	head := headerSize + tableSize(e.dataLen)
	isCached := func(offset, n uint64) bool { return mayBeCached(g.file, int64(e.pos+offset), int64(n)) }
	first := e.skip - e.skip%blockSize
	for at := first; at < e.skip+e.n; at += blockSize {
		block := e
		block.skip = at
		block.n = min(blockSize, e.dataLen-at)
		needsCheck := isCached(head+at, block.n) || (at == first && isCached(0, head))
		last := len(parts) - 1
		switch {
		case !needsCheck:
		case last >= 0 && parts[last].skip+parts[last].n == at:
			parts[last].n += block.n
		default:
			parts = append(parts, block)
		}
	}
	return parts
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
