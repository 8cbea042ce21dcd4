package accounts

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// entryKind is stored, so its values must not change.
type entryKind string

const (
	invitationEntry entryKind = "invitation"
	passwordEntry   entryKind = "password"
	membershipEntry entryKind = "membership"
)

// entry is the value of a list entry, in JSON.
type entry struct {
	Kind    entryKind `json:"kind"`
	ID      string    `json:"id"`
	Account string    `json:"account"` // the ID of the invitation
	Created time.Time `json:"created"`
	Hash    string    `json:"hash,omitempty"`   // SHA-256 of an invitation's code, or bcrypt of a password
	Number  int       `json:"number,omitempty"` // of a password
	Group   string    `json:"group,omitempty"`
	Origin  string    `json:"origin,omitempty"` // in the invitation of a reset, the ID of the first one
	Author  string    `json:"author,omitempty"` // of an invitation; see authorID
}

func (e entry) key(user string) string { return user + " " + e.ID }

func (e entry) encode(user string, ts format.Timestamp) (format.ListEntry, error) {
	value, err := json.Marshal(e)
	if err != nil || len(value) > format.MaxEntryValue {
		return format.ListEntry{}, InvalidError(fmt.Sprintf("the %.20s of %q is too large to store", e.Kind, user))
	}
	encoded := format.Add(e.key(user), ts)
	encoded.Value = value
	return encoded, nil
}

// idLength is the number of hexadecimal digits in an ID, as for tokens.
const idLength = 16

func hashOf(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func idOf(text string) string { return hashOf(text)[:idLength] }

func passwordID(account string, number int) string { return idOf(fmt.Sprint(account, " ", number)) }
