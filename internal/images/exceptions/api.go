package exceptions

// This file has the JSON documents that the registry and its commands exchange.

// ExceptionList holds the exceptions that a user may see.
type ExceptionList struct {
	Exceptions []Listed `json:"exceptions"`
}

// Listed is an entry of an ExceptionList.
type Listed struct {
	Exception
	// Ignored says why the exception does not apply at the moment, or is "".
	Ignored     string `json:"ignored,omitempty"`
	MayWithdraw bool   `json:"may_withdraw"`
}
