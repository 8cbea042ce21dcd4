package replicated

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// quorumLostAfter is how long a member must be without a leader to assume that there is no
	// quorum. An election normally ends within two seconds.
	quorumLostAfter = 3 * time.Second
	// leaderSuspectAfter is how long a member can go without hearing from the leader before it
	// expects read barriers to fail, and considers serving stale reads.
	leaderSuspectAfter = 500 * time.Millisecond
	// leaderPollInterval is how often a read that permits stale data checks whether an election has
	// ended.
	leaderPollInterval = 10 * time.Millisecond
	// localChunkTimeout is how long ReadLocal waits for a chunk from other members. It is shorter
	// than the request timeout of the tools that ReadLocal serves, such as an export, so that a
	// tool gets an answer before it gives up.
	localChunkTimeout = 20 * time.Second
)

// readBarrier waits until this member has applied every write that was acknowledged before
// kv.ReadTime (Raft's ReadIndex). If the cluster has no quorum and ctx permits stale reads, it
// returns nil without that guarantee.
func (s *KV) readBarrier(ctx context.Context, key string) error {
	t := kv.ReadTime(ctx)
	if s.leaderIsSuspect() && s.fallsBack(ctx) {
		return nil
	}
	err := s.own.Do(ctx, "settle", key, func(ctx context.Context) error {
		// Do not fail early if this member is the only voter. Even if its disk hangs, such a member
		// can complete a read barrier and serve reads from its cache.
		if err := s.checkAvailable(); err != nil && !s.isOnlyVoter() {
			return err
		}
		return s.explain(statusOf(s.Member().ReadBarrierAsOf(ctx, t)))
	})
	if err != nil && s.fallsBack(ctx) { // The quorum was lost during the wait.
		return nil
	}
	return err
}

func (s *KV) leaderIsSuspect() bool {
	m := s.Member()
	return m.Status().Leader == 0 || m.Leaderless() >= leaderSuspectAfter
}

// fallsBack reports whether a read should be answered from the local records, which may be stale.
// If an election is in progress, fallsBack waits for it to end, because a member with a quorum must
// never serve stale data.
func (s *KV) fallsBack(ctx context.Context) bool {
	stale := kv.StaleReadsOf(ctx)
	if stale == nil {
		return false
	}
	for end := time.Now().Add(2 * quorumLostAfter); s.Member().Leaderless() < quorumLostAfter; {
		if !s.leaderIsSuspect() || s.Member().Err() != nil || ctx.Err() != nil || time.Now().After(end) {
			return false
		}
		_ = sleep.For(ctx, leaderPollInterval)
	}
	if !s.canServeStale() {
		return false
	}
	stale.Use(s.noQuorum())
	return true
}

// canServeStale reports whether this member may answer reads from its local records without a
// quorum. The records must be a consistent state that the cluster really had, and the member must
// be healthy and still belong to the cluster.
func (s *KV) canServeStale() bool {
	m := s.Member()
	status := m.Status()
	isMember := slices.Contains(slices.Concat(status.Voters, status.Learners), s.id())
	return m.Err() == nil && m.Consistent() && isMember && !s.hangs() && (s.excluded == nil || !s.excluded())
}

// noQuorum returns an error that says how many voters this member can reach.
func (s *KV) noQuorum() *kv.NoQuorumError {
	voters := s.Member().Status().Voters
	e := &kv.NoQuorumError{Voters: len(voters)}
	for _, id := range voters {
		if id == s.id() || s.reachable != nil && s.reachable(id) {
			e.Reachable++
		}
	}
	return e
}

// clusterError marks an error as coming from a cluster.
type clusterError struct{ error }

func (e clusterError) Unwrap() error { return e.error }

// IsClusterError reports whether err comes from a write or a read barrier of a cluster.
func IsClusterError(err error) bool { return errors.As(err, &clusterError{}) }

// explain wraps the error of a write or a read barrier so that IsClusterError recognizes it. If the
// member is not hearing from a leader, explain also adds a kv.NoQuorumError, unless the error has a
// local cause, such as a full disk or a canceled request.
func (s *KV) explain(err error) error {
	if err == nil || IsClusterError(err) {
		return err
	}
	m := s.Member()
	ownFault := m.Err() != nil || s.hangs() || errors.Is(err, wire.ErrNoSpace) || errors.Is(err, wire.ErrReadOnly) || errors.Is(err, context.Canceled)
	if !ownFault && len(m.Status().Voters) > 0 && s.leaderIsSuspect() {
		err = fmt.Errorf("%w: %w", err, s.noQuorum())
	}
	return clusterError{err}
}

// refuseAfterStaleRead returns an error if the operation that ctx belongs to has read stale data.
// The protocols of the registry rely on linearizable reads, so such an operation must not write,
// even if the quorum is back.
func refuseAfterStaleRead(ctx context.Context) error {
	if cause := kv.StaleReadsOf(ctx).Used(); cause != nil {
		return fmt.Errorf("%w: %w: %w", wire.ErrNoRoute, kv.ErrNoQuorum, cause)
	}
	return nil
}

// CheckQuorum returns nil if this member can serve linearizable reads, and otherwise an error that
// gives the reason.
func (s *KV) CheckQuorum(ctx context.Context) error { return s.readBarrier(ctx, "") }

// ReadLocal is like Read, but does not wait for a read barrier, so the result may be out of date.
// It also works on a member that has stopped or diverged.
//
// Like Read, it asks the other members for a chunk that is missing or damaged locally. If none of
// them supplies the chunk and some do not answer, Read fails with a temporary error. ReadLocal
// returns wire.ErrNotFound instead, so that an export can skip the chunk's image and save the other
// images.
func (s *KV) ReadLocal(ctx context.Context, key string, offset, size uint64) (kv.Value, error) {
	if !format.IsChunk(key) {
		return s.own.Read(ctx, s.group, key, offset, size)
	}
	ctx, cancel := context.WithTimeout(ctx, localChunkTimeout)
	defer cancel()
	v, err := s.readChunk(ctx, key, offset, size)
	if errors.Is(err, errMaybeElsewhere) {
		return v, wire.ErrNotFound
	}
	return v, err
}
