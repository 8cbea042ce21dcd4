package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
)

const (
	// RollCallTimeout is how long the owner of a bucket may take to answer a roll call. It answers
	// in each round that lists the snapshots.
	RollCallTimeout = interval + 15*time.Second
	rollCallPoll    = time.Second
	markStopTimeout = 2 * time.Second
)

// ErrOwnerRuns means that the registry that owns a bucket has answered a roll call.
var ErrOwnerRuns = errors.New("belongs to a registry that was running when this one started")

// AskOwner fails with ErrOwnerRuns if the owner of the bucket answers a roll call within the
// timeout. The store remembers the answer, so that a staging copy does not take over when it is
// restarted during an outage of the owner. AskOwner calls waiting before it begins to wait.
func (b *Backup) AskOwner(ctx context.Context, timeout time.Duration, waiting func()) error {
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return err
	}
	if saved.Value.AnsweredFrom != b.bucket.String() {
		answered, err := b.rollCall(ctx, timeout, waiting)
		if err != nil {
			return err
		}
		if !answered {
			return nil
		}
		saved.Value.AnsweredFrom = b.bucket.String()
		if err := saved.Save(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf(`%s %w; give a copy its own prefix, or run "restore %[1]s --claim --tokens" to replace that registry`, b.bucket, ErrOwnerRuns)
}

func (b *Backup) rollCall(ctx context.Context, timeout time.Duration, waiting func()) (answered bool, err error) {
	h, err := b.bucket.History(ctx)
	if err != nil {
		return false, err
	}
	mayRun, err := b.ownerMayRun(ctx, h)
	if err != nil {
		return false, err
	}
	if !mayRun {
		return false, nil
	}
	key, err := b.bucket.StartRollCall(ctx)
	if err != nil {
		return false, err
	}
	waiting()
	for left := timeout; left > 0; left -= rollCallPoll {
		if err := sleep.For(ctx, min(left, rollCallPoll)); err != nil {
			return false, err
		}
		answered, err = b.bucket.IsAnswered(ctx, key)
		if err != nil {
			return answered, err
		}
		if answered {
			return true, nil
		}
	}
	// If the bucket refuses deletions, the owner could not answer either, so do not go on.
	return false, b.bucket.Delete(ctx, key)
}

// ownerMayRun reports whether the writer of the newest snapshot may be a running server.
func (b *Backup) ownerMayRun(ctx context.Context, h *layout.History) (bool, error) {
	if h.Newest().IsZero() {
		return false, nil
	}
	newest, err := b.bucket.ReadSnapshot(ctx, h.Newest())
	if errors.Is(err, layout.ErrExpired) {
		return false, ErrOvertaken
	}
	if err != nil {
		return false, ignore(err, layout.ErrDamaged) // The recovery leaves damage to an operator.
	}
	return b.lacksStop(ctx, h.Newest(), newest)
}

// presence is what a registry that is Behind knows about the owner of its bucket. A claim or a
// recovery makes a running owner read-only, so they are advised only if the owner is gone.
type presence string

const (
	ownerUnknown presence = ""
	ownerRuns    presence = "running"
	ownerGone    presence = "gone"
)

// inquiry is a roll call that advances with the rounds instead of blocking them.
type inquiry struct {
	result presence
	newest layout.Name // the newest snapshot when the inquiry began
	key    string      // the key of the unanswered roll call, or ""
	asked  time.Time
}

// inquire advances p.owner by one step. An answer is final, so that a staging copy does not advise
// a claim during an outage of production.
func (p *publisher) inquire(ctx context.Context) error {
	switch {
	case p.history == nil || !p.state.Value.Behind:
		p.owner = inquiry{}
	case p.owner.key != "":
		return p.readAnswer(ctx)
	case p.owner.result == ownerUnknown, p.owner.result == ownerGone && p.owner.newest != p.history.Newest():
		return p.beginInquiry(ctx)
	}
	return nil
}

func (p *publisher) beginInquiry(ctx context.Context) error {
	p.owner = inquiry{newest: p.history.Newest(), asked: p.opt.Now()}
	mayRun, err := p.ownerMayRun(ctx, p.history)
	switch {
	case err != nil:
		return err
	case !mayRun:
		p.owner.result = ownerGone
	case p.opt.Server: // A command would end before the answer.
		key, err := p.bucket.StartRollCall(ctx)
		if err != nil {
			return err
		}
		p.owner.key = key
	}
	return nil
}

func (p *publisher) readAnswer(ctx context.Context) error {
	answered, err := p.bucket.IsAnswered(ctx, p.owner.key)
	switch {
	case err != nil:
		return err
	case answered:
		p.owner = inquiry{result: ownerRuns}
	case p.opt.Now().Sub(p.owner.asked).Abs() >= RollCallTimeout:
		if err := p.bucket.Delete(ctx, p.owner.key); err != nil {
			return err
		}
		p.owner = inquiry{result: ownerGone, newest: p.owner.newest}
	}
	return nil
}

// lacksStop reports whether a server has written the snapshot, but has not stopped in order after
// it. That server is still running, or has crashed.
func (b *Backup) lacksStop(ctx context.Context, name layout.Name, snapshot *layout.Snapshot) (bool, error) {
	if !snapshot.Attended {
		return false, nil
	}
	last, err := b.bucket.StoppedAt(ctx)
	return last != name, err
}

func (b *Backup) isStopping() bool {
	select {
	case <-b.stopping:
		return true
	default:
		return false
	}
}

// answerRollCalls tells the other copies that the owner of the bucket runs.
func (p *publisher) answerRollCalls(ctx context.Context) {
	if !p.opt.Server || p.isStopping() || len(p.history.RollCalls) == 0 {
		return
	}
	err := p.bucket.DeleteAll(ctx, p.history.RollCalls)
	if err != nil {
		p.opt.Logger.Warn("cannot tell another registry that this one still uses the bucket", "error", err)
		return
	}
	p.opt.Logger.Warn("an interrupted recovery or a copy of this registry has asked whether the bucket is in use; give copies their own prefix")
}

// clusterContinues reports whether this process stops as the only member of a larger cluster, as in
// a rolling restart.
func (b *Backup) clusterContinues() bool {
	return b.opt.HasPeers != nil && b.opt.HasPeers() && !b.peersStop.Load()
}

// markStop records an orderly stop in the bucket, if the final backup has succeeded. On Elliptics
// groups, other registries may continue, and the first snapshot of the next leader voids the mark.
func (l *leader) markStop(ctx context.Context) {
	p := l.scheduler.publisher
	if !l.isStopping() || p.head.IsZero() || l.clusterContinues() {
		return
	}
	synced := p.state.Value.Synced
	if synced.Snapshot != p.head || synced.Stop != l.scheduler.attempted.stop {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, markStopTimeout)
	defer cancel()
	if err := l.bucket.MarkStopped(ctx, p.head); err != nil {
		l.opt.Logger.Warn("cannot record the orderly stop in the bucket, so a recovery will assume a crash", "error", err)
	}
}
