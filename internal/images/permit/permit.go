// Package permit says which rules apply to which changes of tags and manifests. It holds only that
// table. images.Gate implements the rules, and consults the table for every change.
//
// A way is the kind of command, request, or job that makes a change. A cell of the table gives the
// effect of one rule on one way.
package permit

// Actor says who makes a change.
type Actor struct {
	Way Way
	// Name is the user that the histories of tags record, or "" if the user is unknown.
	Name string
	// IsAdmin lets the actor remove and replace the signatures of releases.
	IsAdmin bool
	// Consents lifts the rules that only ask.
	Consents bool
}

// Way is the kind of command, request, or job that makes a change.
type Way int

// These are the ways.
const (
	Client       Way = iota // a PUT or DELETE of the OCI API, and "copy"
	Remove                  // "rm" and "repository rm", and their pages and JSON operations
	Cleanup                 // "rm --untagged"
	Purge                   // "purge" of one image or blob
	PurgeBlocked            // "purge --blocked"
	Undelete                // "undelete", and "mirror unblock"
	Import                  // "import" from a URL, and "import-v1"
	FileImport              // "import" from files or from a bucket
	Volume                  // the import of Distribution's volume
	Conversion              // the conversion of the storage driver's layout
	Restore                 // "restore", a recovery, and "repair"
	Follower                // the replication from another registry
	Cache                   // the cache, when upstream sets, moves, or deletes a tag
	Refusal                 // the cache, when upstream refuses an image
	Eviction                // the cache, when it makes room
	MirrorBlock             // "mirror block"
	Retention               // a retention rule
	Collection              // garbage collection, when it deletes an orphan
	Completion              // whoever finishes or undoes a change that has begun

	NumWays
)

// Rule is a reason to refuse a change.
type Rule int

// These are the rules.
const (
	Immutable  Rule = iota // an immutable tag neither moves nor is deleted
	Signatures             // only an administrator removes the signature of an immutable tag
	Blocks                 // a blocked image is not stored
	Purges                 // purged content does not return
	Running                // a running image is not removed
	Followed               // only its follower changes a followed repository

	NumRules
)

// Effect says what a rule does to a way. The zero value marks a cell that nobody has decided.
type Effect int

// These are the effects.
const (
	Enforce         Effect = iota + 1
	EnforceIfPushed        // the tags of cached manifests are exempt
	EnforceManifest        // blobs are exempt
	Ask                    // the rule holds unless the actor consents
	Exempt
	Unrelated // the way makes no change that the rule could refuse
)

// Cell is an entry of the table.
type Cell struct {
	Effect Effect
	Reason string // why the rule does not hold, or holds only in part
}

// Of returns the cell for a rule and a way.
func Of(rule Rule, way Way) Cell { return table[rule][way] }

// Obeys reports whether a rule can refuse the actor's changes.
func (a Actor) Obeys(rule Rule) bool {
	switch Of(rule, a.Way).Effect {
	case Exempt, Unrelated:
		return false
	case Ask:
		return !a.Consents
	default:
		return true
	}
}
