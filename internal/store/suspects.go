package store

import (
	"context"
	"encoding/hex"
	"maps"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// suspects holds the subjects whose reads have failed in this process, so that further failures
// cost nothing, and so that a finding is known even if it cannot be stored.
type suspects struct {
	confirming ctxlock.Mutex // lets one goroutine at a time reread and store a subject
	confirmed  loop.Signal

	mu  sync.Mutex
	all map[subject]suspicion
}

type suspicion struct {
	since    time.Time
	isStored bool
}

// add adds u, or overflow if there is no room for u.
func (ss *suspects) add(u subject, now time.Time) (added subject, isNew bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if u.kind == damagedReplica && len(ss.all) >= maxReplicaSuspects {
		return u, false
	}
	if _, ok := ss.all[u]; !ok && len(ss.all) >= maxFindings {
		u = overflow
	}
	if _, ok := ss.all[u]; ok {
		return u, false
	}
	ss.all[u] = suspicion{since: now}
	return u, true
}

func (ss *suspects) has(u subject) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	_, ok := ss.all[u]
	return ok
}

func (ss *suspects) markStored(u subject) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if old, ok := ss.all[u]; ok {
		ss.all[u] = suspicion{since: old.since, isStored: true}
	}
}

func (ss *suspects) remove(u subject) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	delete(ss.all, u)
}

// in returns the subjects that belong in a list of findings.
func (ss *suspects) in(list string) map[subject]suspicion {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	selected := maps.Clone(ss.all)
	maps.DeleteFunc(selected, func(u subject, _ suspicion) bool { return u.list() != list })
	return selected
}

// Suspect reports a failed read without blocking. If a second read confirms the damage, it is
// stored as a finding. The reads of Records call Suspect themselves.
func (s *Records) Suspect(kind DamageKind, name string) {
	u, isNew := s.suspects.add(subject{kind, name}, s.opt.Now())
	if isNew {
		s.Background(s.opt.Timeout, func(ctx context.Context) { s.confirm(ctx, u) })
	}
}

// SuspectID is like Suspect, for a value whose key may be unknown.
func (s *Records) SuspectID(id wire.ID) { s.Suspect(DamagedValue, hex.EncodeToString(id[:])) }

// NewFindings reports each finding of this process.
func (s *Records) NewFindings() *loop.Signal { return &s.suspects.confirmed }

// confirm stores or dismisses a suspicion. After an error, it leaves that to Findings.
func (s *Records) confirm(ctx context.Context, u subject) {
	if err := s.suspects.confirming.LockContext(ctx); err != nil {
		return
	}
	defer s.suspects.confirming.Unlock()
	if !s.suspects.has(u) {
		return
	}
	_, isDamaged, err := s.recheck(ctx, u)
	if err != nil {
		return
	}
	if !isDamaged {
		s.suspects.remove(u)
		return
	}
	s.storeFinding(ctx, u)
	s.suspects.confirmed.Notify()
}

// recheck reads a subject from the storage. A kind of a later release counts as damaged.
func (s *Records) recheck(ctx context.Context, u subject) (rec *format.Record, isDamaged bool, err error) {
	switch u.kind {
	case DamagedRecord:
		rec, err = s.Read(ctx, u.name)
		isDamaged = rec != nil && rec.State == format.StateQuarantined
	case DamagedList:
		isDamaged, err = s.IsListDamaged(ctx, u.name)
	case DamagedValue:
		isDamaged, err = s.isValueDamaged(ctx, u.name)
	case damagedReplica:
		isDamaged, err = s.isReplicaDamaged(ctx, u.name)
	default:
		isDamaged = true
	}
	return rec, isDamaged, err
}

// isValueDamaged reports whether damage leaves a value without a majority of intact replicas.
func (s *Records) isValueDamaged(ctx context.Context, hexID string) (bool, error) {
	id, err := hex.DecodeString(hexID)
	if err != nil || len(id) != wire.IDSize {
		return false, nil
	}
	var intact, damaged int
	var unavailable error
	for _, g := range s.groups.IDs {
		err := ReadID(ctx, s.groups.Store, g, wire.ID(id), 0, func([]byte) error { return nil })
		switch {
		case kv.IsDamage(err):
			damaged++
		case err == nil, kv.IsNotFound(err), kv.IsPastEnd(err):
			intact++
		default:
			unavailable = err
		}
	}
	if 2*intact > len(s.groups.IDs) {
		return false, nil
	}
	if 2*damaged >= len(s.groups.IDs) {
		return true, nil
	}
	return false, unavailable
}
