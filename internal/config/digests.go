package config

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
)

// Digests returns a short hash of the JSON encoding of each part of a configuration.
func Digests(parts map[string]any) map[string]string {
	digests := make(map[string]string, len(parts))
	for name, part := range parts {
		b, err := json.Marshal(part)
		if err != nil {
			continue // The value has no JSON encoding, like NaN.
		}
		sum := sha256.Sum256(b)
		digests[name] = hex.EncodeToString(sum[:8])
	}
	return digests
}
