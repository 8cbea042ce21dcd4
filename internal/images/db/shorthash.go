package db

import (
	"crypto/sha256"
	"encoding/binary"
)

// ShortHash is a 64-bit hash of a digest or a key. A measurement of disk usage keeps large sets in
// memory, and stores these hashes in place of the full strings. A collision is very unlikely, and
// would only make the measurement omit one blob.
type ShortHash uint64

// MaxShortHashes is the number of hashes that a measurement of disk usage keeps in memory, at about
// 50 bytes each. If there are more digests or keys, the measurement partitions them by hash, and
// repeats its reads for each partition.
const MaxShortHashes = 5_000_000

// ShortHashOf returns the hash of a digest or key. It also assigns the name to one of the given
// number of partitions (see MaxShortHashes), and returns the index of that partition.
func ShortHashOf(name string, partitions int) (id ShortHash, partition int) {
	hash := sha256.Sum256([]byte(name))
	return ShortHash(binary.LittleEndian.Uint64(hash[:])), int(binary.LittleEndian.Uint32(hash[28:]) % uint32(partitions))
}
