package exceptions

// This file has the JSON documents that the registry and its commands exchange.

// ExceptionList describes the approved exceptions that have neither expired nor been withdrawn,
// sorted by their expiry.
type ExceptionList struct {
	Exceptions []Listed `json:"exceptions"`
}

// Listed describes an Exception with its current state.
type Listed struct {
	Exception
	// Why the exception does not apply at the moment. Absent if it applies.
	Ignored     string `json:"ignored,omitempty"`
	MayWithdraw bool   `json:"may_withdraw"`
}
