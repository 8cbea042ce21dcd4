package layout

import (
	"slices"
	"time"
)

const (
	// recentSnapshots is how many of the open branch's newest snapshots never expire.
	recentSnapshots = 20
	// recentOfOthers is how many of the newest snapshots of all superseded branches together are
	// kept for a day. It is high because an operator may try several restores in a row. Each
	// attempt that claims the bucket supersedes another branch, whose snapshots the next attempt
	// may need.
	recentOfOthers = 3 * recentSnapshots

	day = 24 * time.Hour
)

// Expired returns the snapshots that can be deleted. branch must be the only open branch. Expired
// thins out the chain of that branch (see Chain), and keeps:
//
//   - the most recent snapshots,
//   - the last snapshot of each minute for an hour,
//   - the first snapshot of each hour for a day, and
//   - the first snapshot of each day for the duration keep.
//
// A snapshot has two ages: one by its upload time, and one in hours of running time (see PerHour).
// The smaller age applies.
//
// The snapshots outside the chain are thinned out in the same way, separately for each branch. Such
// a branch also keeps its last complete snapshot, and all later ones.
//
// Two more snapshots never expire: synced, the last one whose blobs have all been uploaded, and
// complete, the last such snapshot that has no Problems. If complete is zero, only the snapshots of
// the open branch can expire.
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
