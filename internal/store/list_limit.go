package store

const (
	// frameOverhead is the usual length of an encoded entry without its name and value, in bytes.
	frameOverhead = 21
	// nearlyFullPercent is the share of maxCompacted from which NearlyFullLists reports a list.
	nearlyFullPercent = 80
)

// NearlyFullLists returns the lists that will soon be too long to compact or repair, with their
// length as a percentage of that limit. It does no I/O, and reflects this process's latest reads.
func (s *Records) NearlyFullLists() map[string]int {
	lists := make(map[string]int)
	for key, percent := range s.nearlyFull.Range {
		lists[key.(string)] = percent.(int)
	}
	return lists
}

// noteSize records the Summary.Size of a list for NearlyFullLists.
func (s *Records) noteSize(key string, names, bytes int) {
	percent := (names*frameOverhead + bytes) / (maxCompacted / 100)
	if percent < nearlyFullPercent {
		s.nearlyFull.Delete(key)
		return
	}
	s.nearlyFull.Store(key, percent)
}
