package datadir

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
)

// checksumKey names the member of a JSON object that holds the checksum of the other members.
// Earlier versions ignore it, and write none.
const checksumKey = "checksum"

// Encode returns the JSON object v with a checksum.
func Encode(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	var members map[string]json.RawMessage
	if err := json.Unmarshal(text, &members); err != nil {
		return nil, err
	}
	members[checksumKey] = checksumOf(members)
	text, err = json.MarshalIndent(members, "", "  ")
	return append(text, '\n'), err
}

// Decode reads a JSON object into v, and then verifies its checksum if it has one.
func Decode(text []byte, v any) error {
	if err := json.Unmarshal(text, v); err != nil {
		return err
	}
	var members map[string]json.RawMessage
	if err := json.Unmarshal(text, &members); err != nil {
		return err
	}
	stored, hasChecksum := members[checksumKey]
	delete(members, checksumKey)
	if hasChecksum && string(stored) != string(checksumOf(members)) {
		return errors.New("its checksum does not match")
	}
	return nil
}

// checksumOf covers the members that this version does not know, but not the white space.
func checksumOf(members map[string]json.RawMessage) json.RawMessage {
	canonical, _ := json.Marshal(members) // The values have just been decoded.
	return fmt.Appendf(nil, `"sha256:%x"`, sha256.Sum256(canonical))
}
