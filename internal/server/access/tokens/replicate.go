package tokens

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// robotTokens holds two sets: the tokens of robots, and the revocations of such tokens. A follower
// registry copies both sets from its source registry. A revocation is kept until its token would
// have expired. Two registries can therefore merge their sets in both directions and in any order,
// without bringing back a revoked token.
//
// A follower revokes a token only if the source lists a revocation. A token that is merely missing
// from the source stays valid, because the source may have lost its data.
type robotTokens struct {
	Tokens []json.RawMessage `json:"tokens"` // in the form of storedToken, which has no secret
	// Revoked maps the ID of each revoked token to the token's expiry in Unix seconds, or to 0 if
	// the token never expires.
	Revoked map[string]uint64 `json:"revoked"`
}

// maxReplicated is the maximum number of JSON values in the document that MergeRobots accepts from
// another registry.
const maxReplicated = 1_000_000

// ExportRobots returns the tokens of all robots and their revocations, for MergeRobots.
func (s *Store) ExportRobots(ctx context.Context) ([]byte, error) {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return nil, err
	}
	all := robotTokens{Tokens: []json.RawMessage{}, Revoked: make(map[string]uint64)}
	for e := range list.All() {
		if !IsRobot(string(e.Value)) || s.hasExpired(e.Size) {
			continue
		}
		rec, err := s.records.Read(ctx, tokenPrefix+e.Name)
		if err != nil {
			return nil, err
		}
		if committed(rec) {
			all.Tokens = append(all.Tokens, rec.Inline)
		}
	}
	revoked, err := s.records.SalvageList(ctx, revokedList) // Damage must not hold back new revocations.
	if err != nil {
		return nil, err
	}
	for e := range revoked.All() {
		if len(e.Value) == 0 && !s.hasExpired(e.Size) {
			all.Revoked[e.Name] = e.Size
		}
	}
	return json.Marshal(all)
}

// MergeRobots applies the result of another registry's ExportRobots, and calls changed for each
// token that it adds or revokes. It never touches the tokens of users, and never restores a token
// that either registry has revoked. If some tokens fail, it still applies the rest.
func (s *Store) MergeRobots(ctx context.Context, document []byte, changed func(t *Token, revoked bool)) error {
	var all robotTokens
	if err := jsonlimit.Unmarshal(document, &all, maxReplicated); err != nil || all.Tokens == nil || all.Revoked == nil {
		return fmt.Errorf("%w: the response is not a list of tokens", ErrInvalid)
	}
	failed := s.mergeRevocations(ctx, all.Revoked, changed)
	for _, stored := range all.Tokens {
		t, err := parseToken("of the source", &format.Record{Inline: stored})
		if err == nil && !IsRobot(t.For.Name) {
			err = fmt.Errorf("%w: a token of the source does not belong to a robot", ErrInvalid)
		}
		restored := false
		if err == nil && !t.pastRetention(s.opt.Now()) {
			restored, err = s.Restore(ctx, stored)
		}
		failed = cmp.Or(failed, err)
		if restored {
			t.ID = t.hash[:idLength]
			changed(&t.Token, false)
			s.scheduleCleanup()
		}
	}
	return failed
}

func (s *Store) mergeRevocations(ctx context.Context, revoked map[string]uint64, changed func(t *Token, revoked bool)) (failed error) {
	lists, err := s.records.ListAll(store.IgnoreGaps(ctx), tokensList, revokedList)
	if err != nil {
		return err
	}
	for id, expires := range revoked {
		switch e, _ := lists[0].Get(id); {
		case lists[0].Has(id) && IsRobot(string(e.Value)):
			t, err := s.remove(ctx, id)
			failed = cmp.Or(failed, err)
			if t != nil {
				changed(t, true)
				continue
			}
			fallthrough
		case !lists[0].Has(id):
			// This registry does not have the token. Record the revocation anyway, because a third
			// registry that follows this one may have the token.
			if isID(id) && !lists[1].Has(id) && !s.hasExpired(expires) {
				failed = cmp.Or(failed, s.appendRevocation(ctx, id, expires, nil))
			}
		}
	}
	return failed
}

// hasExpired reports whether an expiry in Unix seconds has passed. An expiry of 0 means that the
// token never expires.
func (s *Store) hasExpired(expires uint64) bool {
	return expires != 0 && expires <= uint64(s.opt.Now().Unix())
}

// localRevocation is the value of an entry in revokedList whose token does not belong to a robot.
// Follower registries copy neither such a token nor any revocation that has a value.
const localRevocation = "local"

// recordRevocation adds a token to the list of revocations, which keeps a backup from bringing the
// token back. Follower registries copy the revocations of robots' tokens.
//
// Call it before writing the token's tombstone. In the opposite order, a crash between the two
// writes would revoke the token here, but never on the followers.
func (s *Store) recordRevocation(ctx context.Context, t *Token) error {
	var expires uint64
	if !t.Expires.IsZero() {
		expires = uint64(t.Expires.Unix())
	}
	if s.hasExpired(expires) {
		return nil
	}
	var value []byte
	if t.For.Name != "" && !IsRobot(t.For.Name) { // An unreadable token may be a robot's.
		value = []byte(localRevocation)
	}
	return s.appendRevocation(ctx, t.ID, expires, value)
}

func (s *Store) appendRevocation(ctx context.Context, id string, expires uint64, value []byte) error {
	e := format.Add(id, s.records.Now())
	e.Size = expires
	e.Value = value
	return s.records.Append(ctx, revokedList, e)
}

// removeExpiredRevocations forgets the revocations of tokens that have expired anyway.
func (s *Store) removeExpiredRevocations(ctx context.Context) error {
	list, err := s.records.SalvageList(ctx, revokedList)
	if err != nil {
		return err
	}
	for e := range list.All() {
		if s.hasExpired(e.Size) {
			if err := s.records.Append(ctx, revokedList, format.Drop(e.Name, s.records.Now())); err != nil {
				return err
			}
		}
	}
	return nil
}
