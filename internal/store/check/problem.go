package check

import (
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Problem is the type of a finding. Its text is stable, so that programs can match it in reports.
type Problem string

// These problems are shared among checks, or acted on. The others are only shown.
const (
	// No replica identifies the record, so Finding.Key is its ID. Scrub names the kind of record.
	UnreadableRecord   Problem = "unreadable record"
	UnreadableUnlisted Problem = "unreadable unlisted record"
	UnreadableChunk    Problem = "unreadable chunk"

	// The content of a record is lost, and Finding.Path is the record's name.
	LostContent    Problem = "lost content"
	LostObject     Problem = "lost object"
	UnreadableBlob Problem = "unreadable blob"
	WrongDigest    Problem = "wrong digest"

	// An image is incomplete, and Finding.Path is "repository@digest" or "repository:tag".
	MissingLayer       Problem = "missing layer"
	MissingManifest    Problem = "missing manifest"
	UnreadableManifest Problem = "unreadable manifest"
	TagWithoutManifest Problem = "tag without manifest"

	// MissingLink is a stored blob that a repository needs, but does not link to.
	MissingLink Problem = "missing membership"
	// DamagedList is a list that may have lost entries.
	DamagedList Problem = "damaged list"
	// DamagedDirectory is a damaged replica of the journal of a directory.
	DamagedDirectory Problem = "damaged directory log"
)

func unreadableProblem(kind format.RecordKind) Problem { return Problem("unreadable " + kind.String()) }

// IsUnreadableValue reports whether p means that no replica identifies a stored value of any kind.
func (p Problem) IsUnreadableValue() bool {
	for kind := range format.RecordBallot + 1 {
		if p == unreadableProblem(kind) {
			return true
		}
	}
	return p == UnreadableRecord
}
