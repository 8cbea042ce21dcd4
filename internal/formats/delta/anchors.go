package delta

import (
	"math"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
)

const (
	shortHashTokens = 3
	anchorTokens    = 12
	// minAnchorSpacing is the average number of tokens between anchors. A large base gets fewer
	// anchors, so that they fit in maxAnchorMemory bytes.
	minAnchorSpacing = 16
	maxAnchorMemory  = 32 << 20
	anchorSize       = 8

	// These are large odd multipliers that mix the bits of a hash.
	prime1 = 0x9e3779b185ebca87
	prime2 = 0xc2b2ae3d27d4eb4f
)

// shortHash hashes the first shortHashTokens tokens. Its high bits are the best ones.
func shortHash(t []token) uint64 {
	pair := (uint64(t[0])<<32 | uint64(t[1])) * prime1
	return (pair>>7 + uint64(t[2]) + 1) * prime2
}

// anchorTable is a hash table with a sample of the base's positions, the anchors. The content
// decides whether a position is an anchor, so the base and the target agree on the sample.
type anchorTable struct {
	slots     []anchor
	threshold uint64 // A position is an anchor if its shortHash is lower.
}

type anchor struct {
	check    uint32 // the bits of the hash that do not select the slot
	position uint32
}

func newAnchorTable(baseSize int64) anchorTable {
	// A base has about one token for each byte, so a small one leaves half of the slots empty.
	slots := min(2*baseSize/minAnchorSpacing+1, memory.Scale(maxAnchorMemory)/anchorSize)
	spacing := max(minAnchorSpacing, baseSize/slots)
	return anchorTable{slots: make([]anchor, slots), threshold: math.MaxUint64 / uint64(spacing)}
}

// add indexes tokens that begin at a position of the base.
func (a *anchorTable) add(tokens []token, position int64) {
	for i := 0; i+anchorTokens <= len(tokens); i++ {
		if shortHash(tokens[i:]) < a.threshold {
			slot, check := a.slot(tokens[i:])
			*slot = anchor{check, uint32(position) + uint32(i)}
		}
	}
}

// find returns a position at which the base probably has the first of the tokens.
func (a *anchorTable) find(tokens []token) (position int64, ok bool) {
	if len(tokens) < anchorTokens || shortHash(tokens) >= a.threshold {
		return 0, false
	}
	slot, check := a.slot(tokens)
	return int64(slot.position), slot.check == check
}

func (a *anchorTable) slot(tokens []token) (slot *anchor, check uint32) {
	var hash uint64
	for _, t := range tokens[:anchorTokens] {
		hash = ((hash ^ hash>>29) + uint64(t)) * prime1
	}
	hash ^= hash >> 32
	// This scales the low half of the hash to the number of slots, without a division.
	index := uint64(uint32(hash)) * uint64(len(a.slots)) >> 32
	return &a.slots[index], uint32(hash >> 32)
}
