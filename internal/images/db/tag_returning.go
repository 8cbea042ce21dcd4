package db

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// ByImport is the user name that an import records in a tag's history.
const ByImport = "(import)"

// HasExpiredFrom reports whether the tag's last change is its deletion by a retention rule, and
// the tag then pointed to the manifest d.
func (t *Tag) HasExpiredFrom(d digest.Digest) bool { return isExpiry(t.states(), d) }

// ReturnedAt returns when an import brought the tag back with the manifest d, after a retention
// rule had deleted it. It returns zero if the tag was last pointed at d in any other way. As in
// SetBefore, restoring the deleted tag with an undelete does not count.
func (t *Tag) ReturnedAt(d digest.Digest) time.Time {
	states := fromLastSet(t.states(), d)
	if len(states) > 0 && states[0].By == ByImport && isExpiry(states[1:], d) {
		return states[0].Set
	}
	return time.Time{}
}

// isExpiry reports whether the first of a tag's states is a rule's deletion of the tag from the
// manifest d.
func isExpiry(states []TagChange, d digest.Digest) bool {
	return len(states) >= 2 && states[0].Digest == "" && IsRuleActor(states[0].By) && states[1].Digest == d
}
