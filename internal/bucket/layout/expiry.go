package layout

import (
	"slices"
	"time"
)

const (
	// recentSnapshots is how many of the open branch's newest snapshots never expire.
	recentSnapshots = 20
	// recentOfOthers is how many of the other branches' newest snapshots stay for a day. It leaves
	// room for many restores in a row, none of which may destroy the means of the next attempt.
	recentOfOthers = 3 * recentSnapshots

	day = 24 * time.Hour
)

// Expired returns the snapshots that the only open branch no longer needs. The chain of that branch
// is one history. It keeps the recent snapshots, the last snapshot of each minute for an hour, the
// first of each hour for a day, and the first of each day for the duration keep. The sequence
// numbers and the bucket's clock must agree that a snapshot is old.
//
// The abandoned snapshots of each other branch expire in the same way, except for the last complete
// one and all later ones.
//
// The snapshots synced and complete never expire. Until the open branch has a complete snapshot,
// neither do those of other branches.
func (h *History) Expired(branch string, keep time.Duration, synced, complete Name) (expired []Name) {
	own := h.Of(branch)
	if len(own) == 0 {
		return nil
	}
	newest := own[len(own)-1]
	within := func(e Entry, d time.Duration) bool {
		return e.Hour()+uint64(d/time.Hour) >= newest.Hour() || newest.Uploaded.Sub(e.Uploaded) < d
	}
	kept := map[Name]bool{synced: true, complete: true}
	thin := func(history []Entry) {
		for i, e := range history {
			endsMinute := i == len(history)-1 || !minuteOf(history[i+1]).Equal(minuteOf(e))
			beginsHour := i == 0 || history[i-1].Hour() != e.Hour()
			beginsDay := i == 0 || history[i-1].Hour()/24 != e.Hour()/24
			if endsMinute && within(e, time.Hour) || beginsHour && within(e, day) || beginsDay && within(e, keep+day) {
				kept[e.Name] = true
			}
		}
	}
	thin(h.Chain(newest.Name))
	abandoned := make(map[string][]Entry)
	for _, e := range h.Abandoned(branch) {
		abandoned[e.Branch] = append(abandoned[e.Branch], e)
		if e.Sequence >= h.heads[e.Branch].complete.Sequence {
			kept[e.Name] = true
		}
	}
	for _, history := range abandoned {
		thin(history)
	}
	for _, e := range last(own, recentSnapshots) {
		kept[e.Name] = true
	}
	others := slices.DeleteFunc(slices.Clone(h.Entries), func(e Entry) bool { return e.Branch == branch })
	for _, e := range last(others, recentOfOthers) {
		if within(e, day) {
			kept[e.Name] = true
		}
	}
	for _, e := range h.Entries {
		if !kept[e.Name] && (e.Branch == branch || !complete.IsZero()) {
			expired = append(expired, e.Name)
		}
	}
	return expired
}

func minuteOf(e Entry) time.Time { return e.Uploaded.Truncate(time.Minute) }

func last(entries []Entry, n int) []Entry { return entries[max(0, len(entries)-n):] }
