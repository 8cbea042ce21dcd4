package tokens

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// storedSignIn is the JSON content of the record that describes the last OIDC sign-in under a user
// name.
type storedSignIn struct {
	Version int       `json:"version"`
	At      time.Time `json:"at"`
	Groups  []string  `json:"groups,omitempty"`
	// PackedGroups replaces Groups if they do not fit into a record. It is their JSON, compressed
	// with DEFLATE. Older versions of the program ignore it, and so see no groups.
	PackedGroups  []byte `json:"packed_groups,omitempty"`
	GroupsProblem string `json:"groups_problem,omitempty"` // see access.Identity
	// Person identifies the person who has signed in, by the hash that access.PersonOf returns. A
	// token belongs to this person if its OwnerCredential has the same hash. Person is empty in
	// records that older versions of the program wrote.
	Person string `json:"person,omitempty"`
	// Earlier is true if this person also owns the legacy tokens of this user name. A legacy token
	// was created by an older version of the program, and has no OwnerCredential that would
	// identify its owner.
	Earlier bool `json:"earlier,omitempty"`

	written format.Timestamp // of the record
}

// maxGroupBytes limits the JSON of a sign-in's groups, which each page of the person reads.
const maxGroupBytes = 512 << 10

// ErrTooManyGroups means that a sign-in's groups do not fit into its record.
var ErrTooManyGroups = errors.New("the groups are too many to store")

func (s storedSignIn) encode() ([]byte, error) {
	body, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	if len(body) <= format.InlineLimit {
		return body, nil
	}
	tooMany := fmt.Errorf("%w: the issuer has sent %d", ErrTooManyGroups, len(s.Groups))
	if len(body) > maxGroupBytes {
		return nil, tooMany
	}
	var packed bytes.Buffer
	w, _ := flate.NewWriter(&packed, flate.BestCompression) // It fails only for an invalid level.
	if err := errors.Join(json.NewEncoder(w).Encode(s.Groups), w.Close()); err != nil {
		return nil, err
	}
	s.Groups = nil
	s.PackedGroups = packed.Bytes()
	body, err = json.Marshal(s)
	if len(body) > format.InlineLimit {
		return nil, tooMany
	}
	return body, err
}

func parseSignIn(name string, rec *format.Record) (s storedSignIn, err error) {
	s.written = rec.Timestamp
	err = json.Unmarshal(rec.Inline, &s)
	if err == nil && s.PackedGroups != nil {
		groups := io.LimitReader(flate.NewReader(bytes.NewReader(s.PackedGroups)), maxGroupBytes)
		err = json.NewDecoder(groups).Decode(&s.Groups)
	}
	if err != nil {
		return s, fmt.Errorf("%w: last sign-in of %s: %w", errUnreadable, name, err)
	}
	if s.Version > version {
		return s, fmt.Errorf("%w: %s has signed in with a later version of this program", errUnreadable, name)
	}
	return s, nil
}
