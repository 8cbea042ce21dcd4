package tokens

import (
	"context"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Save passes each stored token to f, for a backup. Each token is encoded in JSON, and includes the
// hash of its secret. The records of OIDC sign-ins are not saved. After a restore, a token that
// depends on its owner's last sign-in (Token.SignIn) therefore works only once the owner has signed
// in again.
//
// The teams and accounts follow the tokens, so that every kind of backup treats them alike.
func (s *Store) Save(ctx context.Context, f func(stored []byte) error) error {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return err
	}
	names := make([]string, 0, list.Len())
	for e := range list.All() {
		names = append(names, tokenPrefix+e.Name)
	}
	records, err := s.saved.Read(ctx, s.records, names) // The backup calls Save every second.
	if err != nil {
		return err
	}
	for _, rec := range records {
		if !committed(rec) {
			continue
		}
		if err := f(rec.Inline); err != nil {
			return err
		}
	}
	if err := s.teams.Save(ctx, f); err != nil {
		return err
	}
	return accounts.New(s.records).Save(ctx, f)
}

// Decode returns a token that Save has encoded, or fails with ErrInvalid.
func Decode(stored []byte) (*Token, error) {
	t, err := parseToken("of a backup", &format.Record{Inline: stored})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	isHash := len(t.hash) == 64 && strings.Trim(t.hash, "0123456789abcdef") == ""
	if !isHash || t.For.Name == "" || len(t.For.Name) > maxName || len(stored) > format.InlineLimit {
		return nil, fmt.Errorf("%w: a token in the backup is damaged", ErrInvalid)
	}
	t.ID = t.hash[:idLength]
	return &t.Token, nil
}

// Restore stores a token, an account, or a team from the output of Save, unless it exists or is
// known to have been revoked. It fails with ErrInvalid if the data is invalid.
func (s *Store) Restore(ctx context.Context, stored []byte) (restored bool, err error) {
	if teams.IsSaved(stored) {
		return s.teams.Restore(ctx, stored)
	}
	if accounts.IsSaved(stored) {
		return accounts.New(s.records).Restore(ctx, stored)
	}
	t, err := Decode(stored)
	if err != nil {
		return false, err
	}
	id := t.ID
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	rec := &format.Record{State: format.StateLive, Name: tokenPrefix + id, Inline: stored}
	old, err := s.records.Read(ctx, rec.Name)
	if err != nil {
		return false, err
	}
	if old != nil {
		return false, nil
	}
	// The token has no record, but it may still have been revoked, because the tombstone that a
	// revocation leaves expires eventually. So also check revokedList, which remembers a revoked
	// token until the token would have expired.
	revoked, err := s.records.List(ctx, revokedList)
	if err != nil {
		return false, err
	}
	if revoked.Has(id) {
		return false, nil
	}
	entry := format.Add(id, s.records.Now())
	entry.Value = []byte(t.For.Name)
	if !t.Expires.IsZero() {
		entry.Size = uint64(t.Expires.Unix())
	}
	if err := s.records.Append(ctx, tokensList, entry); err != nil {
		return false, err
	}
	// The write with the highest timestamp wins. Use the oldest possible timestamp, so that this
	// write cannot undo a concurrent revocation.
	rec.Timestamp, rec.Mtime = format.Timestamp(0).Next(), s.records.Now()
	err = s.records.Write(ctx, rec)
	s.cache.invalidate(id)
	return err == nil, err
}

// KeepOnly revokes all tokens except those in saved. Each element of saved is a token as Save
// encodes it. Elements that cannot be decoded are ignored.
func (s *Store) KeepOnly(ctx context.Context, saved [][]byte) error {
	keep := make(map[string]bool, len(saved))
	for _, stored := range saved {
		if t, err := parseToken("of a backup", &format.Record{Inline: stored}); err == nil {
			keep[t.hash[:min(len(t.hash), idLength)]] = true
		}
	}
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return err
	}
	for e := range list.All() {
		if keep[e.Name] {
			continue
		}
		if _, err := s.remove(ctx, e.Name); err != nil {
			return err
		}
	}
	return nil
}
