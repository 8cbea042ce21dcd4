package search

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
)

// handoutPeriod is how long the first image of an answer is listed last among its equals.
const handoutPeriod = 30 * time.Second

// An Offer is work for one scan.
type Offer struct {
	Copies []DueImage // at least one; all have the same digest
	Rank   int        // offers of a lower rank come first, and those of one rank are equals
}

// Handouts remembers the digests with which recent lists began, because a scanner takes the first
// image of its list. It only reorders later lists, so a dead scanner keeps no image from the
// others. The zero value is ready to use. It is safe for concurrent use.
type Handouts struct {
	mu     sync.Mutex
	recent map[digest.Digest]handout
	count  uint64
}

type handout struct {
	at     time.Time
	serial uint64 // starts at 1
}

// Sort moves the recently handed-out offers after their equals, with the latest last. The offers
// must be in the order of their ranks.
func (h *Handouts) Sort(offers []Offer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sort(offers)
}

// HandOut is like Sort, and records the first offer in the same step. It does nothing if h is nil.
func (h *Handouts) HandOut(offers []Offer) {
	if h == nil || len(offers) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sort(offers)
	if h.recent == nil {
		h.recent = make(map[digest.Digest]handout)
	}
	h.count++
	h.recent[offers[0].Copies[0].Digest] = handout{at: time.Now(), serial: h.count}
}

func (h *Handouts) sort(offers []Offer) {
	maps.DeleteFunc(h.recent, func(_ digest.Digest, last handout) bool { return time.Since(last.at) >= handoutPeriod })
	serial := func(o Offer) uint64 { return h.recent[o.Copies[0].Digest].serial }
	slices.SortStableFunc(offers, func(a, b Offer) int {
		return cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(serial(a), serial(b)))
	})
}
