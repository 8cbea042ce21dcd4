package oidc

import (
	"context"

	"github.com/coreos/go-oidc/v3/oidc"
)

// keySet verifies the signature of one token. It remembers a failure, because the verifier's error
// does not tell a wrong signature from other faults.
type keySet struct {
	known      oidc.StaticKeySet
	hasRefused bool
}

// VerifySignature implements oidc.KeySet.
func (k *keySet) VerifySignature(ctx context.Context, token string) ([]byte, error) {
	payload, err := k.known.VerifySignature(ctx, token)
	k.hasRefused = err != nil
	return payload, err
}

// unknownKeyError is the refusal of a token that no known key of its issuer has signed.
type unknownKeyError struct {
	issuer  string // the Issuer.Name
	refusal error
}

func (e *unknownKeyError) Error() string { return e.refusal.Error() }
func (e *unknownKeyError) Unwrap() error { return e.refusal }

// unknownKey returns an *unknownKeyError that tells the log why the key may be missing.
func (i *issuer) unknownKey() error {
	i.provider.mu.Lock()
	fetchErr := i.provider.err
	i.provider.mu.Unlock()
	reason := "the token's signature matches no known key"
	switch {
	case fetchErr != nil:
		reason += ", and the current keys cannot be read: " + fetchErr.Error()
	case i.JWKS != "":
		reason += "; if the issuer has a new key, update its jwks in auth.oidc"
	}
	return &unknownKeyError{issuer: i.Name, refusal: i.refusal(reason)}
}
