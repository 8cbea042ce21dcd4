package tokens

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Robot returns the ID of the team's robot that owns the token, or the zero value for other owners.
func (t *Token) Robot() teams.RobotID { return t.robot }

// revocationsPerWrite limits the size of each write of AddRevocations.
const revocationsPerWrite = 1000

// AddRevocations applies the revocations from another registry's backup that this registry lacks,
// and counts them. They can also end the parts of accounts and teams.
func (s *Store) AddRevocations(ctx context.Context, revocations []*statefile.Entry) (added int, err error) {
	lists, err := s.records.ListAll(ctx, tokensList, revokedList)
	if err != nil {
		return 0, err
	}
	existing, revoked := lists[0], lists[1]
	var lacking []*statefile.Entry
	for _, r := range revocations {
		id := string(r.Name)
		own, _ := revoked.Get(id)
		isNew := !revoked.Has(id) || own.Size < r.Size // A repeated lock-out has a later expiry.
		if isNew && !s.hasExpired(r.Size) {
			lacking = append(lacking, r)
		}
		if !existing.Has(id) {
			continue
		}
		if _, err := s.remove(ctx, id); err != nil {
			return 0, err
		}
	}
	for batch := range slices.Chunk(lacking, revocationsPerWrite) {
		if err := s.appendRevocations(ctx, batch); err != nil {
			return 0, err
		}
	}
	return len(lacking), nil
}

func (s *Store) appendRevocations(ctx context.Context, revocations []*statefile.Entry) error {
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx))
	defer cancel()
	ts := s.records.Now()
	var entries []format.ListEntry
	for _, r := range revocations {
		e := format.Add(string(r.Name), ts)
		e.Size = r.Size
		e.Value = r.Value
		entries = append(entries, e)
	}
	return s.records.Append(ctx, revokedList, entries...)
}
