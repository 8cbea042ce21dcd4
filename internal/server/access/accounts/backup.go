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

const errDamagedBackup InvalidError = "an account in the backup is damaged"

func decodeSaved(stored []byte) (a saved, err error) {
	hasBadID := func(e entry) bool { return len(e.ID) != idLength }
	if json.Unmarshal(stored, &a) != nil || htpasswd.CheckName(a.Account) != nil || slices.ContainsFunc(a.Entries, hasBadID) {
		return saved{}, errDamagedBackup
	}
	return a, nil
}

// Decode returns an account that Save has encoded, or fails with an InvalidError.
func Decode(stored []byte) (*Account, error) {
	decoded, err := decodeSaved(stored)
	if err != nil {
		return nil, err
	}
	a := accountOf(decoded.Account, decoded.Entries, func(string) bool { return false })
	if a == nil {
		return nil, errDamagedBackup
	}
	return a, nil
}

// Restore stores the entries of a saved account that the registry neither has nor has ended, and
// reports whether there were any. It fails with an InvalidError if the data is invalid.
func (s *Store) Restore(ctx context.Context, stored []byte) (restored bool, err error) {
	a, err := decodeSaved(stored)
	if err != nil {
		return false, err
	}
	return s.restore(ctx, a.Account, a.Entries)
}

func (s *Store) restore(ctx context.Context, user string, entries []entry) (restored bool, err error) {
	lists, err := s.records.ListAll(ctx, db.AccountsList, db.RevocationsList)
	if err != nil {
		return false, err
	}
	existing, revoked := lists[0], lists[1]
	missing := slices.DeleteFunc(entries, func(e entry) bool {
		return existing.Has(e.key(user)) || revoked.Has(e.ID) || revoked.Has(e.Account)
	})
	err = s.add(ctx, user, missing...)
	return err == nil && len(missing) > 0, err
}
