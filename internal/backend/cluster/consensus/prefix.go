package consensus

import (
	"context"
	"fmt"
)

// A member that has lost acknowledged entries must rejoin under a new ID, which erases its records.
// That is safe only if its log is a prefix of the group's log. Being shorter is not enough: if the
// other members were rolled back too, this member's log can hold entries that they lack. The member
// therefore sends its Tip to a member with a quorum, which checks it with Runner.Contains.

// Tip identifies the newest log entry that a member's records may depend on. Members send it to
// each other as JSON.
type Tip struct {
	Index uint64 `json:"index"`
	// Epoch is the random ID of the epoch that contains the entry, or 0 if it is unknown.
	Epoch uint64 `json:"epoch"`
}

func (l *log) tip() Tip {
	if l.horizon.index > l.committed() {
		return Tip{l.horizon.index, l.horizon.epoch.id}
	}
	return Tip{l.committed(), l.history.at(l.committed()).id}
}

// contains reports whether the committed part of this log is known to include the entry that t
// identifies. If so, this log and the log whose tip is t agree on all earlier entries too.
func (l *log) contains(t Tip) bool {
	if t.Index <= bootstrapIndex { // no leader has written an entry yet
		return true
	}
	return t.Index <= l.committed() && t.Epoch != 0 && l.history.at(t.Index).id == t.Epoch
}

// Tip waits until the member has stopped, and returns the tip of its log.
func (r *Runner) Tip() Tip {
	r.goroutines.Wait()
	return r.member.log.tip()
}

// Contains reports whether the group's log is proved to contain the entry t, the tip of another
// member's log. If so, that member's log is a prefix of the group's log. Contains needs a quorum.
func (r *Runner) Contains(ctx context.Context, t Tip) (bool, error) {
	if err := r.ReadBarrier(ctx); err != nil {
		return false, err
	}
	contains := make(chan bool, 1)
	if err := r.Do(ctx, func(m *Member) error { contains <- m.log.contains(t); return nil }); err != nil {
		return false, err
	}
	return <-contains, nil
}

// AsDiverged waits until the member has stopped, and then changes the reason for the stop to
// ErrDiverged. It returns a new, stopped runner that reports this error. The member stays diverged
// across restarts.
func (r *Runner) AsDiverged(reason string) *Runner {
	r.goroutines.Wait()
	diverged := r.member.diverge(reason)
	r.syncDivergenceMark()
	return start(r.member, r.network, diverged)
}

// lostEntriesReason is the text that Member.loseEntries stores with Member.mark. storedDivergence
// recognizes this text, and returns ErrLostEntries instead of ErrDiverged. An older release treats
// the record as an ordinary divergence, so it also stays stopped and keeps the member's data.
const lostEntriesReason = "it has lost log entries that it had acknowledged"

// loseEntries stores the fact that this member has lost acknowledged entries, so that it stays
// stopped across restarts. The loss might not be detected a second time, because the other members
// can forget what this member had acknowledged. loseEntries returns the error with which the member
// stops.
func (m *Member) loseEntries() error {
	if err := m.mark(lostEntriesReason); err != nil {
		return fmt.Errorf("%w (this could not be stored: %w)", ErrLostEntries, err)
	}
	return ErrLostEntries
}
