package oidc

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// MismatchError is a refusal that repeats until the issuer or its entry in auth.oidc changes.
type MismatchError struct {
	// Cause is a sentence for the person who signs in. It has no value of a claim or of a setting.
	Cause string
	Key   string // the key in the issuer's entry that demands something else
	Err   error  // matches access.ErrRefused
}

func (e *MismatchError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *MismatchError) Unwrap() error { return e.Err }

// claimError blames a refusal on a claim that a key of the configuration examines.
func claimError(c claims, claim, key string, refusal error) error {
	cause := "The issuer has sent the claim %q with a value that the registry does not accept."
	if len(c.items(claim)) == 0 {
		cause = "The issuer has not sent the claim %q."
	}
	return &MismatchError{Cause: fmt.Sprintf(cause, claim), Key: key, Err: refusal}
}

// blameStandardClaim returns the refusal of a sign-in's token, as a *MismatchError if the token has
// another issuer or audience. The library's errors do not distinguish these cases.
func (i *Issuer) blameStandardClaim(raw string, refusal error) error {
	_, rest, _ := strings.Cut(raw, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, err := base64.RawURLEncoding.DecodeString(encoded)
	var c claims
	switch {
	case err != nil, json.Unmarshal(payload, &c) != nil:
	case !slices.Contains(c.texts("iss"), i.URL):
		return claimError(c, "iss", "issuer", refusal)
	case !slices.Contains(c.texts("aud"), i.Audience):
		return claimError(c, "aud", "audience", refusal)
	}
	return refusal
}
