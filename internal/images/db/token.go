package db

import (
	"context"
	"encoding/json"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// tokenIDLength is how many characters of a token's hash form its ID.
const tokenIDLength = 16

// TokenEntry returns the entry of a stored token in TokensList. Its name is the token's ID, or ""
// if the data is not a token.
func TokenEntry(stored []byte, ts format.Timestamp) format.ListEntry {
	var token struct {
		Hash, For string
		Expires   time.Time
	}
	_ = json.Unmarshal(stored, &token) // The hash then stays empty.
	e := format.Add(token.Hash[:min(len(token.Hash), tokenIDLength)], ts)
	e.Value = []byte(token.For)
	if !token.Expires.IsZero() {
		e.Size = uint64(token.Expires.Unix())
	}
	return e
}

// IsListedAsRevoked reports whether any readable list entry shows the revocation of a token.
func IsListedAsRevoked(ctx context.Context, records *store.Records, id string) (bool, error) {
	revoked, err := records.SalvageList(ctx, RevocationsList)
	if err != nil {
		return false, err
	}
	listed, err := records.SalvageList(ctx, TokensList)
	e, isKnown := listed.Get(id)
	return revoked.Has(id) || (isKnown && e.Dropped()), err
}
