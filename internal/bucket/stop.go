package bucket

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// stopAttempts is how often a stopping process tries its final backup, unless the caller of
	// Finish asks it to keep trying.
	stopAttempts     = 3
	stopAttemptPause = 500 * time.Millisecond
	// stopMemory is how long an entry in the shared list of stopping cluster members stays valid.
	// Older entries are ignored.
	stopMemory = 2 * time.Minute
)

const stopsRecord state.Key[stops] = "bucket:stops"

// stops is the shared record through which a stopping process requests a final backup, and through
// which the members of a cluster learn which other members are stopping.
type stops struct {
	// Request is the number of the latest request for a final backup round.
	Request uint64    `json:"request,omitempty"`
	Members []stopper `json:"members,omitempty"`
}

// stopper is a member of a cluster that is stopping, or has stopped.
type stopper struct {
	Holder string    `json:"holder"`
	Since  time.Time `json:"since"`
	// Done means that the member has finished its final backup, so it no longer needs the other
	// members for a quorum.
	Done bool `json:"done,omitempty"`
}

// AnnounceStop asks the other members of a cluster to keep running until this member has made its
// final backup with Finish. A stopping server calls AnnounceStop before it waits for the client
// requests in progress to end.
func (b *Backup) AnnounceStop(ctx context.Context) error { return b.setStopper(ctx, false) }

func (b *Backup) setStopper(ctx context.Context, done bool) error {
	if !b.opt.Member {
		return nil
	}
	_, err := stopsRecord.Update(ctx, b.store, func(s *stops) error {
		others := b.otherStoppers(s)
		if len(others) > 0 {
			b.peersStop.Store(true)
		}
		s.Members = append(others, stopper{Holder: b.lease.Holder(), Since: b.opt.Now(), Done: done})
		return nil
	})
	return err
}

func (b *Backup) otherStoppers(s *stops) []stopper {
	now := b.opt.Now()
	return slices.DeleteFunc(s.Members, func(m stopper) bool { return m.Holder == b.lease.Holder() || now.Sub(m.Since).Abs() > stopMemory })
}

// forgetStopped removes the members that are Done from the shared list of stopping members. A
// member calls it at startup, to clear the entry from its own shutdown. Otherwise, during a rolling
// restart, the next member to stop would see that entry, and assume that the whole cluster is
// stopping.
func (b *Backup) forgetStopped(ctx context.Context) error {
	last, err := stopsRecord.Load(ctx, b.store)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(last.Value.Members, isDone) {
		return nil
	}
	last.Value.Members = slices.DeleteFunc(last.Value.Members, isDone)
	return last.Save(ctx)
}

func isDone(m stopper) bool { return m.Done }

// Finish requests a final backup round. It returns when every write that was acknowledged before
// the call can be restored, except for the data listed in Status.Problems. After a failure, it
// returns the last known status. Unlike Sync, Finish does not list the bucket's objects again.
//
// Finish makes stopAttempts attempts. If the rounds themselves fail, as in an outage of the bucket,
// it keeps trying until retryFor has passed. A cluster member without a quorum does not, because
// the other members have probably stopped.
//
// Finish must be called only once, while Run is still running, and ctx must have a deadline.
//
// While other members of a cluster are stopping too, Finish also waits for them, because they need
// this member for their quorum.
func (b *Backup) Finish(ctx context.Context, retryFor time.Duration) (Status, error) {
	close(b.stopping)
	// Store the pull times that are still in memory, so that the final backup includes them. Ignore
	// a failure, because the garbage collector tries again when it stops, and logs the error.
	_ = b.store.StorePulls(ctx)
	// The fingerprint serves only to detect later changes, so a failure to compute it at worst
	// causes one more backup round.
	fingerprint, _ := b.fingerprint(ctx)
	s, err := b.lastRound(ctx, retryFor)
	if b.opt.Member && b.setStopper(ctx, true) == nil && err == nil {
		b.linger(ctx, fingerprint)
	}
	return s, err
}

// linger keeps this member running until the other stopping members have finished their final
// backups.
//
// Meanwhile, a member that is not stopping yet may still accept changes. It will lose its quorum
// when the stopping members exit, and can then no longer back up those changes. linger therefore
// requests another round whenever the registry changes.
func (b *Backup) linger(ctx context.Context, fingerprint string) {
	for {
		others, current, err := b.lookAtOthers(ctx)
		switch {
		case err != nil, len(others) == 0:
			return
		case current != fingerprint:
			fingerprint = current
			_, err = b.lastRound(ctx, 0)
		case !slices.ContainsFunc(others, func(m stopper) bool { return !m.Done }):
			return
		default:
			err = sleep.For(ctx, pollInterval)
		}
		if err != nil {
			// The error is not logged here, because this member's own final backup has succeeded.
			// Each of the other members logs the changes that it could not back up.
			return
		}
	}
}

// lookAtOthers returns the other members that are stopping. If there are any, it also returns a
// hash of the registry's content, by which the caller detects changes. It has a short timeout, so
// that it fails quickly once the cluster has lost its quorum.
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

// roundError is the failure of a round, as opposed to a failure to request the round, or to read
// its outcome from the storage.
type roundError struct{ error }

func (b *Backup) lastRound(ctx context.Context, retryFor time.Duration) (s Status, err error) {
	s = b.Status()
	began := time.Now()
	for attempt := 1; ; attempt++ {
		s, err = b.awaitLastRound(ctx, s)
		_, roundFailed := errors.AsType[roundError](err)
		retry := attempt < stopAttempts || roundFailed && time.Since(began) < retryFor
		if err == nil || s.ReadOnly != "" || !retry || sleep.For(ctx, stopAttemptPause) != nil {
			return s, err
		}
	}
}

// awaitLastRound requests a final backup round, and waits until it has finished or failed. It
// returns the last status that it could read. If it could read none, it returns known, the status
// that the caller saw last.
func (b *Backup) awaitLastRound(ctx context.Context, known Status) (Status, error) {
	request, err := requestLastRound(ctx, b.store)
	for err == nil {
		s, failed := readStatus(ctx, b.store, b.opt.Now())
		if failed != nil {
			return known, failed
		}
		known = s
		switch done, err := s.answers(s.stop, request); {
		case err != nil:
			return s, roundError{err}
		case done:
			return s, nil
		}
		err = sleep.For(ctx, pollInterval)
	}
	return known, err
}

// requestLastRound requests a final backup by incrementing a stored counter, and returns the
// counter's new value. The value is higher than that of every fulfilled request, even if the
// counter's record was lost, so that the new request is never mistaken for a fulfilled one.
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
