package sendfile

import (
	"bytes"
	"hash/maphash"
	"sync"
	"time"
)

const (
	// verdictLife is how long a verification counts.
	verdictLife = 5 * time.Second
	// verdictBlocks is the number of consecutive blocks that share a verdict.
	verdictBlocks = 64
)

// place identifies the blocks of a verdict by the position of the first one.
type place struct {
	file fileID
	pos  int64
}

// verdict says which blocks of a place have been verified.
type verdict struct {
	place   place
	epoch   epoch     // as it was before the verifications
	began   time.Time // the start of the first verification
	blocks  uint64    // a bit for each verified block
	witness int64     // the position after the last verified byte that is not zero, or 0
}

func (v *verdict) holdsIn(e epoch) bool { return v.epoch == e && time.Since(v.began) < verdictLife }

// verdicts is a direct-mapped cache, which covers up to 8 GiB in blocks of 64 KiB.
var verdicts struct {
	mu    sync.Mutex
	slots [2048]verdict
}

var slotSeed = maphash.MakeSeed()

func slotOf(p place) *verdict {
	return &verdicts.slots[maphash.Comparable(slotSeed, p)%uint64(len(verdicts.slots))]
}

// verdictOf returns the verdict that holds for a place, or a new one without blocks.
func verdictOf(p place, e epoch) verdict {
	verdicts.mu.Lock()
	defer verdicts.mu.Unlock()
	if v := slotOf(p); v.place == p && v.holdsIn(e) {
		return *v
	}
	return verdict{place: p, epoch: e, began: time.Now()}
}

// remember stores v, and keeps the blocks that a concurrent download has added to it.
func remember(v verdict) {
	verdicts.mu.Lock()
	defer verdicts.mu.Unlock()
	slot := slotOf(v.place)
	if slot.place == v.place && slot.holdsIn(v.epoch) {
		v.blocks |= slot.blocks
		v.witness = max(v.witness, slot.witness)
		if slot.began.Before(v.began) {
			v.began = slot.began
		}
	}
	*slot = v
}

// Verify returns a piece that begins at an offset of the content, and has between 1 and n bytes. It
// verifies the blocks that have no verdict, in a buffer whose length is a multiple of the block
// size. Its only error is ErrDeclined, also for damage, which the caller's own read then finds.
func (c Content) Verify(offset, n int, buffer []byte) (*Piece, error) {
	groupSize := verdictBlocks * c.BlockSize
	group := offset / groupSize * groupSize
	end := min(offset+n, group+groupSize, c.Size)
	var piece *Piece
	c.File.WithFile(func(fd uintptr, valuePos int64) {
		start := valuePos + int64(c.Start)
		p := &Piece{file: c.File, pos: start + int64(offset), left: int64(end - offset)}
		if offset >= end || !isCached(fd, p.pos, p.left) {
			return
		}
		id, err := identify(fd)
		if err != nil {
			return
		}
		now, err := currentEpoch()
		if err != nil {
			return
		}
		if !watcher.isPrivate(fd, id) {
			return
		}
		p.verdict = verdictOf(place{id, start + int64(group)}, now)
		if c.extend(&p.verdict, fd, start, offset/c.BlockSize, (end-1)/c.BlockSize, buffer) {
			piece = p
		}
	})
	if piece == nil {
		return nil, ErrDeclined
	}
	return piece, nil
}

// extend adds the blocks from first to last to v, and reports whether they are all cached and
// intact. start is the position of the content in the file.
func (c Content) extend(v *verdict, fd uintptr, start int64, first, last int, buffer []byte) bool {
	bit := func(block int) uint64 { return 1 << (block % verdictBlocks) }
	known := v.blocks
	for block := first; block <= last; block++ {
		if v.blocks&bit(block) != 0 {
			continue
		}
		from := block * c.BlockSize
		data := buffer[:min(len(buffer), (last+1)*c.BlockSize-from, c.Size-from)]
		pos := start + int64(from)
		if !readCached(fd, data, pos) || c.Check(block, data) != nil {
			return false
		}
		for i := 0; i*c.BlockSize < len(data); i++ {
			v.blocks |= bit(block + i)
		}
		if used := len(bytes.TrimRight(data, "\x00")); used > 0 {
			v.witness = max(v.witness, pos+int64(used))
		}
	}
	if v.blocks != known {
		remember(*v)
	}
	return true
}

// hasWitness reports whether the file still has the verdict's last byte that is not zero.
func (v *verdict) hasWitness(fd uintptr) bool {
	var last [1]byte
	return v.witness == 0 || (readCached(fd, last[:], v.witness-1) && last[0] != 0)
}
