package kv

import (
	"context"
	"fmt"
	"sync/atomic"
)

// NoQuorumError means that this member of a cluster cannot reach a quorum, and so has no leader.
type NoQuorumError struct {
	Reachable int // the number of voters that the member can reach, including itself
	Voters    int
}

func (e *NoQuorumError) Error() string {
	needed := e.Voters/2 + 1
	if e.Reachable >= needed {
		return "no quorum: the cluster has not elected a leader yet"
	}
	if e.Voters == 1 {
		return "no quorum: the only voter is unreachable"
	}
	verb := "are"
	if e.Reachable == 1 {
		verb = "is"
	}
	return fmt.Sprintf("no quorum: %d of %d machines %s reachable, %d are needed", e.Reachable, e.Voters, verb, needed)
}

// StaleReads permits a member of a cluster to answer the reads of one operation from its local
// state when the member has no quorum. StaleReads also records whether a read was answered that
// way. Backends other than the cluster ignore it.
type StaleReads struct {
	// Credentials also permits stale answers to the reads that authenticate a client. Set this
	// field before the first read.
	Credentials bool

	cause atomic.Pointer[NoQuorumError]
}

type staleKey struct{}

// WithStaleReads returns a context that carries s, the permission for stale reads. If s is nil,
// stale reads are forbidden.
func WithStaleReads(ctx context.Context, s *StaleReads) context.Context {
	return context.WithValue(ctx, staleKey{}, s)
}

// StaleReadsOf returns the stale-read permission of a context, or nil if its reads must be
// linearizable.
func StaleReadsOf(ctx context.Context) *StaleReads {
	s, _ := ctx.Value(staleKey{}).(*StaleReads)
	return s
}

// ForCredentials returns the context for reads that authenticate a client. They may be stale only
// if StaleReads.Credentials is set. They see only durable data, because their results are cached.
func ForCredentials(ctx context.Context) context.Context {
	ctx = WithDeferral(ctx, nil)
	if s := StaleReadsOf(ctx); s != nil && !s.Credentials {
		return WithStaleReads(ctx, nil)
	}
	return ctx
}

// Use records that a read was answered from the member's local state for lack of a quorum.
func (s *StaleReads) Use(cause *NoQuorumError) { s.cause.Store(cause) }

// Used returns the reason why a read was answered from local state, or nil if no read was answered
// that way. The receiver may be nil.
func (s *StaleReads) Used() *NoQuorumError {
	if s == nil {
		return nil
	}
	return s.cause.Load()
}
