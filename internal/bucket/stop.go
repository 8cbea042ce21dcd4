package bucket

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// stopAttempts limits the last rounds that fail, so that an outage does not delay every stop
	// until its deadline.
	stopAttempts     = 3
	stopAttemptPause = 500 * time.Millisecond
	// stopMemory is how long the members of a cluster consider another member to be stopping.
	stopMemory = 2 * time.Minute
)

const stopsRecord state.Key[stops] = "bucket:stops"

// stops is how stopping processes reach the leader, and each other.
type stops struct {
	// Request is the number of the last request for a last round.
	Request uint64    `json:"request,omitempty"`
	Members []stopper `json:"members,omitempty"`
}

// stopper is a member of a cluster that is stopping, or has stopped.
type stopper struct {
	Holder string    `json:"holder"`
	Since  time.Time `json:"since"`
	// Done says that the member no longer needs the other members.
	Done bool `json:"done,omitempty"`
}

// AnnounceStop asks the other members of a cluster not to stop before this one has called Finish.
// A server calls it before it waits for its last requests.
func (b *Backup) AnnounceStop(ctx context.Context) error { return b.setStopper(ctx, false) }

func (b *Backup) setStopper(ctx context.Context, done bool) error {
	if !b.opt.Member {
		return nil
	}
	_, err := stopsRecord.Update(ctx, b.store, func(s *stops) error {
		s.Members = append(b.otherStoppers(s), stopper{Holder: b.lease.Holder(), Since: b.opt.Now(), Done: done})
		return nil
	})
	return err
}

func (b *Backup) otherStoppers(s *stops) []stopper {
	now := b.opt.Now()
	return slices.DeleteFunc(s.Members, func(m stopper) bool { return m.Holder == b.lease.Holder() || now.Sub(m.Since).Abs() > stopMemory })
}

// forgetStopped is called when a member starts, because it is probably the one that had stopped.
// The next member of a rolling restart then does not take it for a stop of the whole cluster.
func (b *Backup) forgetStopped(ctx context.Context) error {
	last, err := stopsRecord.Load(ctx, b.store)
	if err != nil || !slices.ContainsFunc(last.Value.Members, isDone) {
		return err
	}
	last.Value.Members = slices.DeleteFunc(last.Value.Members, isDone)
	return last.Save(ctx)
}

func isDone(m stopper) bool { return m.Done }

// Finish asks the leader for a last round, and returns when everything that was acknowledged before
// the call can be restored, apart from Status.Problems. Unlike Sync, it lists no objects. Run must
// still be running, and ctx must have a deadline. After a failure, the status is the last known
// one. Finish must be called only once.
//
// While other members of a cluster are stopping too, Finish also waits for them, because they need
// this member for their quorum.
func (b *Backup) Finish(ctx context.Context) (Status, error) {
	close(b.stopping)
	_ = b.store.StorePulls(ctx)          // The collector tries again when it stops, and logs a failure.
	fingerprint, _ := b.fingerprint(ctx) // After a failure, the next look seems to find a change.
	s, err := b.lastRound(ctx)
	if b.opt.Member && b.setStopper(ctx, true) == nil && err == nil {
		b.linger(ctx, fingerprint)
	}
	return s, err
}

// linger returns when the other stopping members are done, and the registry no longer changes. A
// change comes from a member that has not received its signal yet, and that will have no quorum for
// a last round of its own.
func (b *Backup) linger(ctx context.Context, fingerprint string) {
	for {
		others, current, err := b.lookAtOthers(ctx)
		switch {
		case err != nil, len(others) == 0:
			return
		case current != fingerprint:
			fingerprint = current
			_, err = b.lastRound(ctx)
		case !slices.ContainsFunc(others, func(m stopper) bool { return !m.Done }):
			return
		default:
			err = sleep.For(ctx, pollInterval)
		}
		if err != nil {
			return // The other members log what they have lost.
		}
	}
}

// lookAtOthers fails quickly once the other members have left.
func (b *Backup) lookAtOthers(ctx context.Context) (others []stopper, fingerprint string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	last, err := stopsRecord.Load(ctx, b.store)
	others = b.otherStoppers(&last.Value)
	if err == nil && len(others) > 0 {
		fingerprint, err = b.fingerprint(ctx)
	}
	return others, fingerprint, err
}

func (b *Backup) lastRound(ctx context.Context) (s Status, err error) {
	s = b.Status()
	for attempt := 1; ; attempt++ {
		s, err = b.awaitLastRound(ctx, s)
		if err == nil || s.ReadOnly != "" || attempt == stopAttempts || sleep.For(ctx, stopAttemptPause) != nil {
			return s, err
		}
	}
}

// awaitLastRound requests a round, and returns the last status that it could read.
func (b *Backup) awaitLastRound(ctx context.Context, known Status) (Status, error) {
	request, err := requestLastRound(ctx, b.store)
	for err == nil {
		s, failed := readStatus(ctx, b.store, b.opt.Now())
		if failed != nil {
			return known, failed
		}
		known = s
		if done, err := s.answers(s.stop, request); done {
			return s, err
		}
		err = sleep.For(ctx, pollInterval)
	}
	return known, err
}

// requestLastRound returns a number that no checkpoint has served yet, even if the counter was
// lost.
func requestLastRound(ctx context.Context, store *images.Store) (uint64, error) {
	saved, err := state.Load(ctx, store)
	if err != nil {
		return 0, err
	}
	next, err := stopsRecord.Update(ctx, store, func(s *stops) error {
		s.Request = max(s.Request, saved.Value.Synced.Stop) + 1
		return nil
	})
	return next.Request, err
}
