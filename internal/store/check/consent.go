package check

// Consent says what a person has permitted a repair to give up. Each value includes those before
// it. Rebuilding an index and replacing a damaged replica need no consent.
type Consent int

const (
	// NoConsent keeps all unreadable data, because the disk may recover.
	NoConsent Consent = iota
	// ResumeAccess ends a suspension, although a lost block or revocation then grants access.
	ResumeAccess
	// DiscardUnreadable gives up the data that no group can read. It also restores a record whose
	// replicas are mostly damaged from the newest valid replica, which may be outdated.
	DiscardUnreadable
)

// Includes reports whether c permits what other permits.
func (c Consent) Includes(other Consent) bool { return c >= other }
