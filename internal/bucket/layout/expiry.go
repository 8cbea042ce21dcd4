package layout

import (
	"slices"
	"time"
)

const (
	// recentSnapshots is how many of the open branch's newest snapshots never expire.
	recentSnapshots = 20
	// recentOfOthers is how many of the newest snapshots of superseded branches, counted across all
	// of these branches, are kept until they are a day old. The number is high because an operator
	// may try several restores in a row. Each restore that takes over the bucket supersedes a
	// branch, whose snapshots the operator may want to try next.
	recentOfOthers = 3 * recentSnapshots

	day = 24 * time.Hour
)

// Expired returns the snapshots that can be deleted. branch must be the only branch that is not
// superseded. Its snapshots, and the snapshots of earlier branches that it continues from, are
// thinned out as one history. Expired keeps:
//
//   - the most recent snapshots,
//   - the last snapshot of each minute for an hour,
//   - the first snapshot of each hour for a day, and
//   - the first snapshot of each day for the duration keep.
//
// A snapshot's age is measured in two ways: by its upload time, and by its sequence number, which
// counts the registry's hours of running time. The smaller of the two ages applies.
//
// The remaining snapshots of each other branch are thinned out in the same way, except that the
// branch's last complete snapshot and all of its later snapshots are kept.
//
// synced names the last snapshot whose blobs have all been uploaded. complete names the last
// snapshot that is fully uploaded and also omits no unreadable data. These two snapshots never
// expire. If complete is zero, no snapshot of another branch expires.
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
