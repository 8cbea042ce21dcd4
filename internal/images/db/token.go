package db

import (
	"encoding/json"
	"time"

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
