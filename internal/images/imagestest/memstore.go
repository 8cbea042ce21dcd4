package imagestest

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Values returns the newest copy of each record.
func (s *MemStore) Values() map[string][]byte {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	newest := make(kvtest.Values)
	for _, group := range s.Records {
		for key, v := range group {
			if old, ok := newest[key]; !ok || v.Timestamp > old.Timestamp {
				newest[key] = v
			}
		}
	}
	all := make(map[string][]byte)
	for key, v := range newest {
		all[key] = v.Data
	}
	return all
}

// MemStore simulates replica groups in memory. An operation on one key in one group is atomic, and
// a test can mark a group as down.
type MemStore struct {
	kv.KeysOnly
	Mu      sync.Mutex
	Order   []uint32
	Records map[uint32]kvtest.Values
	Down    map[uint32]bool
	Count   func(op, key string)

	ids  map[string]wire.ID
	keys map[wire.ID]string
}

var ErrDown = errors.New("connection refused")

func NewMemStore(groups ...uint32) *MemStore {
	s := &MemStore{Order: groups, Records: make(map[uint32]kvtest.Values), Down: make(map[uint32]bool)}
	s.ids, s.keys = make(map[string]wire.ID), make(map[wire.ID]string)
	for _, g := range groups {
		s.Records[g] = make(kvtest.Values)
	}
	return s
}

func (s *MemStore) Stop(group uint32) { s.setDown(group, true) }

func (s *MemStore) Start(group uint32) { s.setDown(group, false) }

// setDown marks a group as down or up. It takes the lock, because requests to slow groups may still
// be in progress.
func (s *MemStore) setDown(group uint32, down bool) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Down[group] = down
}

func (s *MemStore) Groups() []uint32 { return s.Order }

func (s *MemStore) do(ctx context.Context, group uint32, op, key string, f func(m kvtest.Values) error) error {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if s.Down[group] {
		return ErrDown
	}
	if s.Count != nil {
		s.Count(op, key)
	}
	return f(s.Records[group])
}

func (s *MemStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v kv.Value, err error) {
	err = s.do(ctx, group, "read", key, func(m kvtest.Values) error {
		data, total, err := m.Read(key, offset, size)
		if err == nil {
			v = kv.NewValue(slices.Clone(data), total, nil)
		}
		return err
	})
	return v, err
}

func (s *MemStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	return s.do(ctx, group, "write", key, func(m kvtest.Values) error {
		return m.Write(key, slices.Concat(w.Data...), w)
	})
}

func (s *MemStore) Remove(ctx context.Context, group uint32, key string) error {
	return s.do(ctx, group, "remove", key, func(m kvtest.Values) error { return m.Remove(key) })
}

// Lose removes a record or list from all groups.
func (s *MemStore) Lose(t *testing.T, key string) {
	t.Helper()
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, group := range s.Records {
		require.Contains(t, group, key)
		delete(group, key)
	}
}

// LoseAll removes all records and lists whose keys have the given prefix.
func (s *MemStore) LoseAll(prefix string) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, group := range s.Records {
		for key := range group {
			if strings.HasPrefix(key, prefix) {
				delete(group, key)
			}
		}
	}
}

// RemoveListEntries removes the entries for a name from a list in all groups.
func (s *MemStore) RemoveListEntries(list, name string) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, group := range s.Records {
		var kept []byte
		format.EachListEntry(group[list].Data, func(e format.ListEntry, frame []byte) {
			if e.Name != name || e.Type == format.ListName {
				kept = append(kept, frame...)
			}
		})
		group[list] = kvtest.Stored{Data: kept, Timestamp: group[list].Timestamp}
	}
}

// Scan implements kv.Store. It lists only the keys of records (format.RecordKey), and omits logs
// and chunks.
func (s *MemStore) Scan(ctx context.Context, group uint32, r kv.Range, _ kv.MissingNodes, f func(kv.RecordInfo) error) error {
	var found []kv.RecordInfo
	err := s.do(ctx, group, "scan", "", func(m kvtest.Values) error {
		for key, v := range m {
			name, isRecord := strings.CutPrefix(key, format.RecordKey(""))
			if !isRecord {
				continue
			}
			if id := s.idOf(key); bytes.Compare(r.First[:], id[:]) <= 0 && bytes.Compare(id[:], r.Last[:]) <= 0 {
				found = append(found, kv.RecordInfo{ID: id, Timestamp: v.Timestamp, Flags: format.RecordFlags(name), Size: uint64(len(v.Data))})
			}
		}
		return nil
	})
	slices.SortFunc(found, func(a, b kv.RecordInfo) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	for i := 0; i < len(found) && err == nil; i++ {
		err = f(found[i])
	}
	return err
}

// idOf returns the ID of a key, as the method ID does. It also remembers which key the ID stands
// for, so that ReadID can look the key up. The caller must hold s.Mu.
func (s *MemStore) idOf(key string) wire.ID {
	id, known := s.ids[key]
	if !known {
		id = s.ID(key)
		s.ids[key], s.keys[id] = id, key
	}
	return id
}

// ReadID implements kv.Store for the IDs that Scan has returned.
func (s *MemStore) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	s.Mu.Lock()
	key := s.keys[id]
	s.Mu.Unlock()
	return s.Read(ctx, group, key, offset, size)
}

// FlipLastBit damages the end of each key's value in every group. A list loses its newest entry. A
// second call undoes the damage, unless the value has changed.
func (s *MemStore) FlipLastBit(keys ...string) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, group := range s.Records {
		for _, key := range keys {
			v := group[key]
			v.Data = slices.Clone(v.Data)
			v.Data[len(v.Data)-1] ^= 1
			group[key] = v
		}
	}
}
