package accounts

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// savedVersion differs from the version of tokens, among which a backup stores accounts. Programs
// without accounts therefore say that a later version has written the line.
const savedVersion = 2

// saved is an account in a backup.
type saved struct {
	Version int     `json:"version"`
	Account string  `json:"account"`
	Entries []entry `json:"entries"`
}

// Save passes each account to f in JSON, with its hashes, for a backup.
func (s *Store) Save(ctx context.Context, f func(stored []byte) error) error {
	snapshot, err := s.readWith(ctx, s.records.List)
	if err != nil {
		return err
	}
	for _, a := range snapshot.All() {
		stored, err := json.Marshal(saved{savedVersion, a.Name, a.entries()})
		if err != nil {
			return err
		}
		if err := f(stored); err != nil {
			return err
		}
	}
	return nil
}

// IsSaved reports whether a token in a backup is an account that Save has encoded.
func IsSaved(stored []byte) bool {
	var a saved
	return json.Unmarshal(stored, &a) == nil && a.Version == savedVersion && a.Account != ""
}

// Restore stores the entries of a saved account that the registry neither has nor has ended, and
// reports whether there were any. It fails with an InvalidError if the data is invalid.
func (s *Store) Restore(ctx context.Context, stored []byte) (restored bool, err error) {
	var a saved
	hasBadID := func(e entry) bool { return len(e.ID) != idLength }
	if json.Unmarshal(stored, &a) != nil || htpasswd.CheckName(a.Account) != nil || slices.ContainsFunc(a.Entries, hasBadID) {
		return false, InvalidError("an account in the backup is damaged")
	}
	lists, err := s.records.ListAll(ctx, db.AccountsList, db.RevocationsList)
	if err != nil {
		return false, err
	}
	existing, revoked := lists[0], lists[1]
	missing := slices.DeleteFunc(a.Entries, func(e entry) bool {
		return existing.Has(e.key(a.Account)) || revoked.Has(e.ID) || revoked.Has(e.Account)
	})
	err = s.add(ctx, a.Account, missing...)
	return err == nil && len(missing) > 0, err
}
