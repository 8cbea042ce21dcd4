package check

// Consent says what a person has permitted a repair to discard. Rebuilding an index and replacing a
// damaged replica need no consent.
type Consent int

const (
	// NoConsent keeps all unreadable data, because the disk may recover.
	NoConsent Consent = iota
	// DiscardUnreadable, which only --accept-loss grants, discards the data that no group can read.
	// It also ends a suspension, and restores a record whose replicas are mostly damaged from the
	// newest valid replica, which may be outdated.
	DiscardUnreadable
)
