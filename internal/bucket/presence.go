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
		if err != nil || !answered {
			return err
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
	if err != nil || h.Newest().IsZero() {
		return false, err
	}
	newest, err := b.bucket.ReadSnapshot(ctx, h.Newest())
	if errors.Is(err, layout.ErrExpired) {
		return false, ErrOvertaken
	}
	if err != nil {
		return false, ignore(err, layout.ErrDamaged) // The recovery leaves damage to an operator.
	}
	mayRun, err := b.lacksStop(ctx, h.Newest(), newest)
	if err != nil || !mayRun {
		return false, err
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
		if answered || err != nil {
			return answered, err
		}
	}
	// If the bucket refuses deletions, the owner could not answer either, so do not go on.
	return false, b.bucket.Delete(ctx, key)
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

// answerRollCalls tells the registries that want to recover from the bucket that its owner runs.
func (p *publisher) answerRollCalls(ctx context.Context) {
	if !p.opt.Server || p.isStopping() || len(p.history.RollCalls) == 0 {
		return
	}
	err := p.bucket.DeleteAll(ctx, p.history.RollCalls)
	if err != nil {
		p.opt.Logger.Warn("cannot tell another registry that this one still uses the bucket", "error", err)
		return
	}
	p.opt.Logger.Warn("another registry has asked to recover from this bucket, and was refused; give copies their own prefix")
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
