package kvtest

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Mem is an in-memory kv.Store that behaves like real groups. The groups are independent of each
// other, and each request is atomic within its group. A group can be down or slow, and can lose the
// reply to a request that it has executed.
type Mem struct {
	sync.Mutex                   // guards the following fields
	Values     map[uint32]Values // the contents of each group, by group ID
	Calls      int               // the number of requests so far

	order      []uint32
	syncStates map[uint32]kv.SyncState
	down       map[uint32]bool
	fault      func(group uint32, op, key string) (before, after error)
	delay      func() time.Duration

	ids sync.Map // caches the results of ID, because KeyOf needs the ID of every key
}

// ErrDown is the error of a group that is down.
var ErrDown = errors.New("connection refused")

// NewMem returns a Mem with the given groups, all empty.
func NewMem(groups ...uint32) *Mem {
	s := &Mem{Values: make(map[uint32]Values), order: groups, syncStates: make(map[uint32]kv.SyncState), down: make(map[uint32]bool)}
	for _, g := range groups {
		s.Values[g] = make(Values)
	}
	return s
}

// Groups implements kv.Store.
func (s *Mem) Groups() []uint32 { return s.order }

// SetDown takes a group down or brings it back up. While a group is down, all its requests fail
// with ErrDown.
func (s *Mem) SetDown(group uint32, down bool) {
	s.Lock()
	defer s.Unlock()
	s.down[group] = down
}

// ReplaceDisk empties a group, and records the loss in its sync state.
func (s *Mem) ReplaceDisk(group uint32) {
	s.Lock()
	defer s.Unlock()
	s.Values[group] = make(Values)
	s.syncStates[group] = kv.SyncState{LostAt: s.syncStates[group].LostAt + 1}
}

// SyncState implements kv.SyncTracker.
func (s *Mem) SyncState(_ context.Context, group uint32) (kv.SyncState, error) {
	s.Lock()
	defer s.Unlock()
	return s.syncStates[group], nil
}

// RefreshSyncState implements kv.SyncTracker.
func (s *Mem) RefreshSyncState(ctx context.Context, group uint32) (kv.SyncState, error) {
	return s.SyncState(ctx, group)
}

// MarkInSync implements kv.SyncTracker.
func (s *Mem) MarkInSync(ctx context.Context, group uint32, lost format.Timestamp, groupCount int) error {
	return s.do(ctx, group, "mark in sync", "", func(Values) error {
		if s.syncStates[group].LostAt != lost {
			return kv.ErrStale
		}
		s.syncStates[group] = kv.SyncState{LostAt: lost, InSync: true, GroupCount: max(groupCount, s.syncStates[group].GroupCount)}
		return nil
	})
}

// MarkBootstrap implements kv.SyncTracker. Unlike other requests, it is not counted in Calls, and
// does not run the hooks of SetFaults. Package quorum calls it automatically before the first
// write, and tests should see only their own requests.
func (s *Mem) MarkBootstrap(_ context.Context, group uint32, lostAt format.Timestamp, count int) error {
	s.Lock()
	defer s.Unlock()
	state := s.syncStates[group]
	switch {
	case s.down[group]:
		return ErrDown
	case state.LostAt != lostAt:
		return kv.ErrStale
	}
	state.Bootstrap, state.BootstrapCount = true, max(count, state.BootstrapCount)
	s.syncStates[group] = state
	return nil
}

// SetFaults installs two hooks, either of which may be nil. The hook "fault" is called for each
// request, and returns the errors to inject before and after the request is executed. Its argument
// op is "read", "write", "remove", "scan", "forget" (for ForgetID), or "mark in sync". The hook
// "delay" returns how long a request takes.
func (s *Mem) SetFaults(fault func(group uint32, op, key string) (before, after error), delay func() time.Duration) {
	s.Lock()
	defer s.Unlock()
	s.fault, s.delay = fault, delay
}

func (s *Mem) do(ctx context.Context, group uint32, op, key string, f func(m Values) error) error {
	s.Lock()
	delay := s.delay
	s.Unlock()
	if delay != nil {
		time.Sleep(delay())
	}
	s.Lock()
	defer s.Unlock()
	s.Calls++
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.down[group] {
		return ErrDown
	}
	var after error
	if s.fault != nil {
		var before error
		before, after = s.fault(group, op, key)
		if before != nil {
			return before
		}
	}
	if err := f(s.Values[group]); err != nil {
		return err
	}
	return after
}

// Read implements kv.Store.
func (s *Mem) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v kv.Value, err error) {
	err = s.do(ctx, group, "read", key, func(m Values) error {
		data, total, err := m.Read(key, offset, size)
		v = kv.NewValue(slices.Clone(data), total, nil)
		return err
	})
	return v, err
}

// Properties implements kv.Store.
func (*Mem) Properties() kv.Properties { return kv.Properties{} }

// Salvage implements kv.Store. It is the same as Read, because a Mem keeps no checksums.
func (s *Mem) Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	return s.Read(ctx, group, key, offset, size)
}

// OpenLocal implements kv.Store. It always fails with kv.ErrNotLocal.
func (*Mem) OpenLocal(context.Context, uint32, string, int) (io.ReaderAt, error) {
	return nil, kv.ErrNotLocal
}

// Write implements kv.Store.
func (s *Mem) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	return s.do(ctx, group, "write", key, func(m Values) error { return m.Write(key, slices.Concat(w.Data...), w) })
}

// Remove implements kv.Store.
func (s *Mem) Remove(ctx context.Context, group uint32, key string) error {
	return s.do(ctx, group, "remove", key, func(m Values) error { return m.Remove(key) })
}

// ID implements kv.Store.
func (s *Mem) ID(key string) wire.ID {
	id, ok := s.ids.Load(key)
	if !ok {
		id = wire.HashID("", key)
		s.ids.Store(key, id)
	}
	return id.(wire.ID)
}

// Scan implements kv.Store.
func (s *Mem) Scan(ctx context.Context, group uint32, ids kv.Range, _ kv.MissingNodes, f func(kv.RecordInfo) error) error {
	var found []kv.RecordInfo
	err := s.do(ctx, group, "scan", "", func(m Values) error {
		for key, v := range m {
			if id := s.ID(key); ids.First.Compare(id) <= 0 && id.Compare(ids.Last) <= 0 {
				found = append(found, kv.RecordInfo{ID: id, Timestamp: v.Timestamp, Flags: v.Flags, Size: uint64(len(v.Data))})
			}
		}
		return nil
	})
	for _, r := range found {
		if err == nil {
			err = f(r)
		}
	}
	return err
}

// KeyOf returns the key with the given ID, or "" if no group has it.
func (s *Mem) KeyOf(id wire.ID) string {
	s.Lock()
	defer s.Unlock()
	for _, m := range s.Values {
		for key := range m {
			if s.ID(key) == id {
				return key
			}
		}
	}
	return ""
}

// ReadID implements kv.Store.
func (s *Mem) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	return s.Read(ctx, group, s.KeyOf(id), offset, size)
}

// ForgetID implements kv.Store.
func (s *Mem) ForgetID(ctx context.Context, group uint32, id wire.ID, ts format.Timestamp) error {
	key := s.KeyOf(id)
	return s.do(ctx, group, "forget", key, func(m Values) error {
		if m[key].Timestamp > ts {
			return kv.ErrConflict
		}
		delete(m, key)
		return nil
	})
}

// Keys lists the keys of a group that begin with prefix, in order.
func (s *Mem) Keys(group uint32, prefix string) (keys []string) {
	s.Lock()
	defer s.Unlock()
	for k := range s.Values[group] {
		if strings.HasPrefix(k, prefix) {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	return keys
}

// Damage corrupts a group's values whose keys begin with the given prefix. It flips one bit in the
// middle of each value.
func (s *Mem) Damage(group uint32, prefix string) {
	s.Lock()
	defer s.Unlock()
	for k, v := range s.Values[group] {
		if strings.HasPrefix(k, prefix) {
			v.Data = slices.Clone(v.Data)
			v.Data[len(v.Data)/2] ^= 1
			s.Values[group][k] = v
		}
	}
}

// Snapshot returns a copy of a group's values whose keys begin with the given prefix.
func (s *Mem) Snapshot(group uint32, prefix string) map[string]string {
	s.Lock()
	defer s.Unlock()
	m := make(map[string]string)
	for k, v := range s.Values[group] {
		if strings.HasPrefix(k, prefix) {
			m[k] = string(v.Data)
		}
	}
	return m
}

// RemovePrefix removes from a group all keys that begin with the given prefix.
func (s *Mem) RemovePrefix(group uint32, prefix string) {
	s.Lock()
	defer s.Unlock()
	for k := range s.Values[group] {
		if strings.HasPrefix(k, prefix) {
			delete(s.Values[group], k)
		}
	}
}
