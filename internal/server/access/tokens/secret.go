package tokens

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// A secret looks like this:
//
//	ellreg_ABCDEFGHIJKLMNOPQRSTUVWXYZ2345672
//
// It consists of the prefix, 26 random characters (130 bits), and a checksum of these two parts.
// Scanners for leaked secrets can find it with the pattern ellreg_[A-Z2-7]{33}, which is too
// specific to match other text by accident.
const (
	secretPrefix = access.SecretPrefix
	sumLength    = 7 // the length of a 32-bit checksum in base32
	secretLength = len(secretPrefix) + 26 + sumLength
)

func newSecret() string {
	s := secretPrefix + rand.Text()
	return s + checksum(s)
}

func checksum(s string) string {
	sum := binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(s)))
	return base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(sum)
}

// isSecret reports whether s has the length, the prefix, and the checksum of a token's secret.
func isSecret(s string) bool {
	return len(s) == secretLength && strings.HasPrefix(s, secretPrefix) && checksum(s[:secretLength-sumLength]) == s[secretLength-sumLength:]
}

// idLength is the number of hexadecimal digits in a token's ID, which is the first 64 bits of the
// secret's hash.
const idLength = 16

// hashOf returns the ID and the hash of a secret. Secrets are random enough that the hash needs no
// salt and need not be slow.
func hashOf(secret string) (id, hash string) {
	sum := sha256.Sum256([]byte(secret))
	hash = hex.EncodeToString(sum[:])
	return hash[:idLength], hash
}

// IDOf returns a token's ID, given either the ID or the token's secret. An argument that is not a
// well-formed secret is returned unchanged.
func IDOf(idOrSecret string) string {
	if !isSecret(idOrSecret) {
		return idOrSecret
	}
	id, _ := hashOf(idOrSecret)
	return id
}
