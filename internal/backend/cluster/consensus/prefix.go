package consensus

import (
	"context"
	"fmt"
)

// A member that has lost acknowledged entries must rejoin under a new ID, which erases its records.
// That is safe only if its log is a prefix of the group's log. Comparing the lengths of the logs is
// not enough: if the other members were rolled back too, even a shorter log can hold entries that
// they lack. So before it rejoins, the member sends its Tip to another member, which checks the Tip
// against the group's log with Runner.Contains.

// Tip identifies the newest log entry whose changes may be in a member's records. That is the last
// committed entry, or a later entry whose changes arrived in a snapshot. Members send tips to each
// other as JSON.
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

// contains reports whether this log is known to have committed the entry t, which is the tip of
// another log. If so, the two logs also agree on all earlier entries.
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

// Contains reports whether another member's log, whose tip is t, is a prefix of the group's log. It
// returns false if that cannot be proved. Contains needs a quorum.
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

// lostEntriesReason is the reason that loseEntries stores in the divergence mark (see Member.mark).
// After a restart, a mark with this reason stops the member with ErrLostEntries instead of
// ErrDiverged.
const lostEntriesReason = "it has lost log entries that it had acknowledged"

// loseEntries marks this member as having lost acknowledged entries, and returns the error with
// which the member stops. The mark keeps the member stopped across restarts. Without it, the loss
// could go unnoticed after a restart, because the other members can forget what this member had
// acknowledged.
func (m *Member) loseEntries() error {
	if err := m.mark(lostEntriesReason); err != nil {
		return fmt.Errorf("%w (this could not be stored: %w)", ErrLostEntries, err)
	}
	return ErrLostEntries
}
