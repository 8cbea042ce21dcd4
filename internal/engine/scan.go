package engine

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"time"
)

// eachFrame calls f for each valid frame of a segment, starting at the offset pos. It returns the
// offset at which the last valid frame ends. It checks a frame's data only if verify returns true
// for that frame. If verify is nil, it checks no data and logs no corruption.
//
// eachFrame skips corrupted frames, because a crash can leave them behind. It fails on a read
// error, because the data may still be intact. The exception is an Open with Options.AcceptLoss:
// eachFrame then skips the unreadable parts, and returns true for unread.
func (s *DB) eachFrame(g *segment, pos uint64, verify func(f *frame, at uint64) bool, f func(fr *frame, at uint64) error) (end uint64, unread bool, err error) {
	info, err := g.file.Stat()
	if err != nil {
		return pos, false, err
	}
	size := uint64(info.Size())
	head := make([]byte, headerSize)
	end = pos
	for pos+headerSize <= size {
		if err := s.startCanceled(); err != nil {
			return end, unread, err
		}
		var fr frame
		err := retryRead(func() error {
			if err := readFull(g, head, pos); err != nil {
				return err
			}
			if err := fr.decode(head, g.salt); err != nil {
				return err
			}
			if pos+frameSize(fr.dataLen) > size {
				return errNoFrame
			}
			if verify != nil && fr.kind != kindVoid && verify(&fr, pos) {
				return s.checkFrame(g, pos, &fr)
			}
			return nil
		})
		if err != nil {
			if isReadError(err) {
				unread = true
				if !s.skipUnreadable {
					return end, unread, unreadError(g, pos, err)
				}
				s.skipped = true
			}
			var next uint64
			ok := false
			err := retryRead(func() (err error) {
				if err := s.startCanceled(); err != nil {
					return err
				}
				next, ok, err = s.findFrame(g, pos+1, size)
				return err
			})
			if err != nil {
				unread = true
				if !s.skipUnreadable {
					return end, unread, unreadError(g, pos, err)
				}
				s.skipped = true
			}
			if !ok {
				if verify != nil && fr.seq != 0 {
					s.opt.Logger.Error(incompleteEnd, "file", g.path, "at", pos)
				}
				return end, unread, nil
			}
			if verify != nil {
				s.opt.Logger.Error("skipped damaged data, or a write interrupted by a crash", "file", g.path, "from", pos, "to", next)
			}
			pos = next
			continue
		}
		if err := f(&fr, pos); err != nil {
			return end, unread, err
		}
		pos += frameSize(fr.dataLen)
		end = pos
	}
	// The rest of the file is too short for a header. Preallocated space contains zeros, so a
	// nonzero byte here is the start of an incomplete frame, which is logged.
	if rest := head[:size-min(pos, size)]; verify != nil && len(rest) > 0 && readFull(g, rest, pos) == nil && rest[0] != 0 {
		s.opt.Logger.Error(incompleteEnd, "file", g.path, "at", pos)
	}
	return end, unread, nil
}

// unconfirmed returns the function that tells eachFrame which frames to verify during Open. It
// selects the frames that a crash may have torn. A frame cannot be torn if a later frame confirms
// it, that is, if the later frame's header says that it had been synced.
//
// A confirmation from after a restart does not count. The frames written after a restart confirm
// every earlier sequence number, including those of torn frames that recovery has skipped. The
// search for confirmations therefore stops at any sign of a restart: a gap in the sequence numbers,
// or a void frame that has replaced another frame.
func (s *DB) unconfirmed(g *segment) func(f *frame, at uint64) bool {
	// Frames before the offset "confirmed" are known to be durable. Frames before the offset
	// "looked" have already been examined.
	var confirmed, looked uint64
	return func(f *frame, at uint64) bool {
		if at >= looked {
			confirmed, looked = s.lookAhead(g, at)
		}
		return at >= confirmed || f.kind == kindMap // always verify a map frame, because the replay decodes its data
	}
}

// lookAhead finds out which frames of g are known to be durable, by reading consecutive frame
// headers from pos on. Both results are offsets in g. The frames between pos and "confirmed" are
// durable, because a later frame confirms them. "end" is where lookAhead stopped reading.
func (s *DB) lookAhead(g *segment, pos uint64) (confirmed, end uint64) {
	var ends []uint64      // end offsets of the unconfirmed frames
	var first, next uint64 // sequence numbers of the first unconfirmed frame, and of the next expected frame
	head := make([]byte, headerSize)
	read := func(g *segment, at uint64) (size uint64, ok bool) {
		var f frame
		if readFull(g, head, at) != nil || f.decode(head, g.salt) != nil || next != 0 && f.seq != next {
			return 0, false
		}
		if len(ends) > 0 && f.durable >= first {
			n := min(f.durable-first+1, uint64(len(ends)))
			confirmed = ends[n-1]
			ends = ends[n:]
			first = first + n
		}
		if next != 0 && f.kind == kindVoid && !f.isMark() {
			return 0, false
		}
		next = f.seq + 1
		if len(ends) == 0 {
			first = f.seq
		}
		return frameSize(f.dataLen), true
	}
	confirmed, end = pos, pos
	for {
		size, ok := read(g, end)
		if !ok {
			break
		}
		end += size
		ends = append(ends, end)
	}
	// Continue in the next segment, because its frames can confirm the frames at the end of this
	// segment.
	after := s.segments[g.id+1]
	for at := uint64(0); after != nil && len(ends) > 0; {
		size, ok := read(after, at)
		if !ok {
			break
		}
		at += size
	}
	return confirmed, max(end, pos+1)
}

const incompleteEnd = "dropped the incomplete last write of the log: a crash interrupted it before it was acknowledged, or the file is damaged"

// isReadError reports whether err comes from a failed read, rather than from data that was read but
// failed verification.
func isReadError(err error) bool {
	return err != nil && !errors.Is(err, errNoFrame) && !errors.Is(err, ErrCorrupt)
}

func unreadError(g *segment, pos uint64, err error) error {
	return fmt.Errorf("cannot read %s from byte %d on: %w. If the disk does not recover, start with --accept-loss to discard the rest of that file", filepath.Base(g.path), pos, err)
}

// retryRead calls the function "read" up to four times, until it no longer fails with an I/O error.
// Such an error may be temporary.
func retryRead(read func() error) (err error) {
	for i := range 4 {
		if err = read(); !isReadError(err) {
			return err
		}
		time.Sleep(time.Duration(i) * 5 * time.Millisecond)
	}
	return err
}

// startCanceled returns an error if Open is still running and Options.Starting has been canceled.
func (s *DB) startCanceled() error {
	if s.opened.Load() {
		return nil
	}
	return s.opt.Starting.Err()
}

// checkFrame verifies the data of a frame.
func (s *DB) checkFrame(g *segment, pos uint64, f *frame) error {
	table := make([]byte, tableSize(f.dataLen))
	if err := readFull(g, table, pos+headerSize); err != nil {
		return err
	}
	if crc32.Checksum(table, castagnoli) != f.tableSum {
		return ErrCorrupt
	}
	buf := make([]byte, min(f.dataLen, 16*blockSize))
	base := pos + headerSize + uint64(len(table))
	for at := uint64(0); at < f.dataLen; at += uint64(len(buf)) {
		b := buf[:min(uint64(len(buf)), f.dataLen-at)]
		if err := readFull(g, b, base+at); err != nil {
			return err
		}
		if err := checkBlocks(table, at/blockSize, b); err != nil {
			return err
		}
	}
	return nil
}

// badBlock is the size, in bytes, of the block that findFrame skips after a read error.
const badBlock = 4096

// findFrame searches for the next frame header in the range [pos, size) of a segment. A read error
// normally ends the search. If DB.skipUnreadable is set, the search continues, and findFrame may
// return both a header's offset and the most recent read error.
func (s *DB) findFrame(g *segment, pos, size uint64) (at uint64, ok bool, unread error) {
	buf := make([]byte, min(1<<20, size-pos))
	head := make([]byte, headerSize)
	step := uint64(len(buf))
	for pos+headerSize <= size {
		if err := s.startCanceled(); err != nil {
			return 0, false, err
		}
		want := buf[:min(step, size-pos)]
		n, err := g.file.ReadAt(want, int64(pos))
		if err != nil && !errors.Is(err, io.EOF) {
			unread = err
			if !s.skipUnreadable {
				return 0, false, err
			}
			if len(want) > badBlock { // retry with smaller reads, to find out which block is unreadable
				step = badBlock
				continue
			}
			pos = (pos/badBlock + 1) * badBlock
			continue
		}
		if n < len(frameMagic) {
			return 0, false, unread
		}
		for i := 0; ; {
			j := bytes.Index(buf[i:n], []byte(frameMagic))
			if j < 0 {
				break
			}
			at := pos + uint64(i+j)
			var f frame
			if at+headerSize <= size && readFull(g, head, at) == nil && f.decode(head, g.salt) == nil {
				return at, true, unread
			}
			i += j + 1
		}
		if pos+uint64(n) >= size {
			return 0, false, unread
		}
		pos += uint64(n - len(frameMagic) + 1)
		step = min(2*step, uint64(len(buf)))
	}
	return 0, false, unread
}
