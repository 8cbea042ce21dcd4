package format

import (
	"strconv"
	"strings"
)

// The prefixes of keys cannot collide with each other, or with the keys of the Elliptics driver for
// the old Python registry (docker-registry 0.9), which begin with "images/" or "repositories/".
const (
	chunkPrefix = "chunk:"
	// CursorKey is the key of the trash cursor.
	CursorKey = "reaping:"
	// ProbeKey is the key that is read to check whether a group is reachable. The key does not have
	// to exist.
	ProbeKey = "dir:/"
)

// RecordKey returns the key of the named record. Names that begin with a slash are file paths and
// get a prefix. Any other name is its own key.
func RecordKey(name string) string {
	if Unlisted(name) {
		return name
	}
	return "file:" + name
}

// Unlisted reports whether the named record is outside the directory tree, which is the case if the
// name does not begin with a slash. No directory lists such a record.
func Unlisted(name string) bool { return !strings.HasPrefix(name, "/") }

// RecordFlags returns the user flags of the named record.
func RecordFlags(name string) uint64 {
	if Unlisted(name) {
		return FlagsUnlisted
	}
	return FlagsFile
}

// DirKey returns the key of a directory's log.
func DirKey(path string) string { return "dir:" + path }

// TrashKey returns the key of the trash log for the given hour. Hours are counted since 1970.
func TrashKey(hour int64) string { return "trash:" + strconv.FormatInt(hour, 10) }

// OwnerKey returns the key of the owner log (see Owners) for the content with the given ID.
func OwnerKey(id ContentID) string { return "owner:" + id.String() }

// ChunkKey returns the key of chunk n of an extent.
func ChunkKey(extent ContentID, n int) string {
	return chunkPrefix + extent.String() + ":" + strconv.Itoa(n)
}

// IsChunk reports whether key is the key of a chunk. Backends use it to handle bulk data
// differently from metadata.
func IsChunk(key string) bool { return strings.HasPrefix(key, chunkPrefix) }

// KeyKind returns the part of key before the first colon, such as "chunk".
func KeyKind(key string) string {
	kind, _, _ := strings.Cut(key, ":")
	return kind
}
