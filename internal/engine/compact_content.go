package engine

import (
	"context"
	"crypto/sha256"
	"errors"
)

// A Classifier tells content, which users expect to leave the disk when they delete it, from
// bookkeeping. If in doubt, it must treat data as content.
type Classifier interface {
	// IsBookkeeping reports whether records with these user flags never hold content.
	IsBookkeeping(userFlags uint64) bool
	// Content returns the pieces of content in the entire data of any other record.
	Content(key Key, userFlags uint64, data []byte) [][]byte
}

const (
	// bookkeepingShare makes CompactContent rewrite a segment of which more than 1/bookkeepingShare
	// is garbage, whatever that garbage is.
	bookkeepingShare = 32
	// maxClassified is the size in bytes of the largest record that a Classifier is given.
	maxClassified = 256 << 10
)

// CompactContent is like Compact, but skips the segments whose only garbage is a little
// bookkeeping. Nearly every segment has such garbage, so Compact rewrites nearly the whole store.
// All calls for a store must pass the same Classifier.
func (s *DB) CompactContent(ctx context.Context, c Classifier) error {
	// Unlike Compact, ignore no garbage in the active segment, because a purged secret can be tiny.
	if err := s.retireActive(ctx, 0); err != nil {
		return err
	}
	err := s.compactUnless(ctx, 100, 0, func(g *segment) bool { return s.isClean(ctx, g, c) })
	s.diskReserve.refill(ctx)
	return err
}

// isClean reports whether a segment's only garbage is a little bookkeeping. The caller must hold
// DB.compacting.
func (s *DB) isClean(ctx context.Context, g *segment, c Classifier) bool {
	s.mu.Lock()
	live := s.live[g.id]
	end := g.end
	s.mu.Unlock()
	if (int64(end)-live)*bookkeepingShare > int64(end) {
		return false
	}
	if g.cleanAt != live && s.checkNoDeadContent(ctx, g, end, c) == nil {
		g.cleanAt = live
	}
	return g.cleanAt == live
}

var errDeadContent = errors.New("the segment may hold deleted content")

// checkNoDeadContent returns nil only if all content in a segment of the given length is live. It
// accepts a dead copy of content that is also live in this segment, such as the last state of a
// finished upload. Once that content is deleted, the check fails, and both copies are removed.
func (s *DB) checkNoDeadContent(ctx context.Context, g *segment, end uint64, c Classifier) error {
	isLive := make(map[[sha256.Size]byte]bool)
	var covered uint64
	_, _, err := s.eachFrame(g, 0, nil, func(f *frame, at uint64) error {
		covered += frameSize(f.dataLen)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case f.dataLen == 0 || f.kind == kindMap:
			return nil
		case f.kind == kindVoid:
			return errDeadContent
		case c.IsBookkeeping(f.info.UserFlags):
			return nil
		}
		current, _, err := s.current(f.key)
		if err != nil {
			return err
		}
		live := current.bytesIn(g.id, at) == f.dataLen
		if isSmallRecord := f.dataLen == f.info.Size && f.dataLen <= maxClassified; !isSmallRecord {
			if live {
				return nil
			}
			return errDeadContent
		}
		data := make([]byte, f.dataLen)
		if err := readFull(g, data, at+headerSize+tableSize(f.dataLen)); err != nil {
			return err
		}
		for _, piece := range c.Content(f.key, f.info.UserFlags, data) {
			sum := sha256.Sum256(piece)
			isLive[sum] = isLive[sum] || live
		}
		return nil
	})
	if err != nil {
		return err
	}
	if covered != end { // damaged frames may hold anything
		return errDeadContent
	}
	for _, live := range isLive {
		if !live {
			return errDeadContent
		}
	}
	return nil
}

// bytesIn returns how many of the record's bytes are in the frame at the given position.
func (r *record) bytesIn(segment, pos uint64) (n uint64) {
	if r == nil {
		return 0
	}
	for _, e := range r.extents {
		if e.segment == segment && e.pos == pos {
			n += e.n
		}
	}
	return n
}
