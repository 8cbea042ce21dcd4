package db

import "github.com/elliptics-registry/elliptics-registry/internal/store/format"

// claimGeneration is the number of finished claims that a claimSet remembers at least.
const claimGeneration = 16 << 10

// claimSet holds the claims of a ledger. Every push leaves finished claims behind, so the set
// forgets the older ones. A very late duplicate can then reopen a claim, which only makes the
// ledger overcount, as a crash would.
type claimSet struct {
	open map[string]format.ListEntry
	// finished and finishedEarlier hold the timestamps of tombstones.
	finished, finishedEarlier map[nameHash]format.Timestamp
}

func newClaimSet() claimSet {
	return claimSet{open: make(map[string]format.ListEntry), finished: make(map[nameHash]format.Timestamp)}
}

func isClaim(name string) bool {
	return name != "" && name[0] != LedgerRepositoryPrefix && ClaimID(name) != ""
}

func (s *claimSet) apply(e *format.ListEntry) {
	name := hashName(e.Name)
	if e.Timestamp <= s.finishedAt(name) {
		return
	}
	if old, isOpen := s.open[e.Name]; isOpen && !e.Wins(&old) {
		return
	}
	if !e.Dropped() {
		s.open[e.Name] = *e
		return
	}
	delete(s.open, e.Name)
	if len(s.finished) >= claimGeneration {
		s.finishedEarlier = s.finished
		s.finished = make(map[nameHash]format.Timestamp, claimGeneration)
	}
	s.finished[name] = e.Timestamp
}

func (s *claimSet) isCurrent(e *format.ListEntry) bool {
	if current, isOpen := s.open[e.Name]; isOpen {
		return versionOf(&current) == versionOf(e)
	}
	return e.Dropped() && e.Timestamp == s.finishedAt(hashName(e.Name))
}

// finishedAt returns the timestamp of a claim's tombstone, or 0 if none is remembered.
func (s *claimSet) finishedAt(name nameHash) format.Timestamp {
	return max(s.finished[name], s.finishedEarlier[name])
}
