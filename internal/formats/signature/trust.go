package signature

import (
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bmatcuk/doublestar/v4"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
)

// Format is the encoding of a signature.
type Format int

// The supported formats.
const (
	FormatCosign   Format = iota + 1 // cosign's legacy "simple signing" payload
	FormatBundle                     // a Sigstore bundle
	FormatNotation                   // a Notary Project envelope
)

// Signature is the result of verifying one signature. The caller must check that Images contains
// the image in question.
type Signature struct {
	Format Format
	// Images are the digests of the signed manifests.
	Images []digest.Digest
	// MediaType and Size describe the signed manifest, and are set only for FormatNotation. For
	// that format, the caller must check that they match the actual manifest.
	MediaType string
	Size      int64
	// Identity is the signer that the certificate names (see identityOf), and Issuer is the OIDC
	// issuer that it names. Either may be empty. Both are unauthenticated claims unless Verified is
	// set.
	Identity, Issuer string
	// Statement is the predicate type of an attestation, or "" for a plain signature.
	Statement string
	// Verified is the name of the file whose key or CA verified the signature. It is "" if the
	// signature is not verified.
	Verified string
	// Signer is the Source.Name of the trust store entry that verified the signature. It has no
	// meaning unless Verified is set.
	Signer string
	// Expires is the time after which the signature is no longer valid. It is zero if the signature
	// does not expire.
	Expires time.Time
	// Problem is the reason why the signature is not verified. If the signature is verified but
	// expires, Problem is the reason that will apply after Expires.
	Problem string
}

// At returns the verdict as of the given time: a signature that has expired by then is no longer
// verified. Callers can therefore cache a Signature, and call At whenever they use it.
func (s Signature) At(now time.Time) Signature {
	if !s.Expires.IsZero() && now.After(s.Expires) {
		s.Verified = ""
	}
	if s.Verified != "" {
		s.Problem = ""
	}
	return s
}

// reject records why s is not verified, and returns s.
func (s *Signature) reject(reason error) *Signature {
	s.Problem = clip.Text(reason.Error(), maxText)
	return s
}

// maxText bounds, in bytes, the texts that are copied from a signature.
const maxText = 500

func day(t time.Time) string { return t.UTC().Format("2 January 2006") }

func expiredReason(end time.Time) string {
	return "the certificate or its CA expired on " + day(end) + ", and no trusted timestamp shows that the signature is older"
}

var (
	errUntrusted = errors.New("not signed by a trusted key or CA")
	errMismatch  = errors.New("the signature does not match its certificate")
)

// TrustStore contains the keys and certificate authorities that the operator trusts. A nil
// TrustStore trusts nothing.
type TrustStore struct{ authorities []*authority }

// IsEmpty reports whether the store trusts nothing.
func (s *TrustStore) IsEmpty() bool { return s == nil || len(s.authorities) == 0 }

// With returns a store that has the entries of s, followed by those of other.
func (s *TrustStore) With(other *TrustStore) *TrustStore {
	if s == nil {
		return other
	}
	return &TrustStore{slices.Concat(s.authorities, other.authorities)}
}

// Only returns a store with just the entries that have one of the given names. A caller that
// requires particular signers must verify with this store. Checking the result of the full store is
// not enough, because several entries can accept the same signature, and the result names only the
// first.
func (s *TrustStore) Only(names []string) *TrustStore {
	if s == nil {
		return nil
	}
	return &TrustStore{slices.DeleteFunc(slices.Clone(s.authorities), func(a *authority) bool { return !slices.Contains(names, a.Name) })}
}

// evidence is the part of a signature that verification needs, in any format.
type evidence struct {
	// certificate is the signing certificate, and has been checked against the signature. It is nil
	// for a signature with a bare key.
	certificate *x509.Certificate
	// signedBy reports whether the given public key verifies the signature. It is used only for a
	// signature without a certificate.
	signedBy func(crypto.PublicKey) bool
	// chainTo returns a chain from the signing certificate to the CA, or nil if it finds none. For
	// Sigstore, it finds only chains that are valid at the given time. For notation, it ignores the
	// time, so the caller must check the validity periods itself.
	chainTo func(ca *certificateAuthority, at time.Time) []*x509.Certificate
	// times are the signature's timestamps and transparency log entries, which can prove when the
	// signature was made.
	times []timeSource
}

// verify tries each authority in turn until one accepts the evidence. It stores the verdict in
// result, and returns result.
func (s *TrustStore) verify(now time.Time, e *evidence, result *Signature) *Signature {
	if s.IsEmpty() {
		return result.reject(errors.New("no keys are configured"))
	}
	reason := errUntrusted
	for _, a := range s.authorities {
		expires, err := a.verify(now, e)
		if err == nil {
			result.Verified, result.Expires = a.fileName, expires
			result.Signer = a.Name
			if !expires.IsZero() {
				result.Problem = expiredReason(expires)
			}
			return result
		}
		if !errors.Is(err, errUntrusted) {
			reason = fmt.Errorf("%s: %w", a.fileName, err)
		}
	}
	return result.reject(reason)
}

// verify returns an error unless the authority accepts a signature. It also returns the time at
// which the signature expires, or the zero time if it does not expire.
func (a *authority) verify(now time.Time, e *evidence) (time.Time, error) {
	if e.certificate == nil {
		if !slices.ContainsFunc(a.keys, e.signedBy) {
			return time.Time{}, errUntrusted
		}
		return time.Time{}, nil
	}
	var trustedTimes []period
	for _, source := range e.times {
		if signed, ok := source(a); ok {
			trustedTimes = append(trustedTimes, signed)
		}
	}
	reason := errUntrusted
	for _, ca := range a.cas {
		expires, err := ca.verify(now, e, trustedTimes)
		if err == nil {
			return expires, a.checkIdentity(e.certificate)
		}
		if !errors.Is(err, errUntrusted) {
			reason = err
		}
	}
	return time.Time{}, reason
}

func (a *authority) checkIdentity(c *x509.Certificate) error {
	identity, issuer := identityOf(c)
	if a.Issuer != "" && issuer != a.Issuer {
		return fmt.Errorf("the signer's OIDC issuer is not %s", a.Issuer)
	}
	matches := func(pattern string) bool { return doublestar.MatchUnvalidated(pattern, identity) }
	if len(a.Identities) > 0 && !slices.ContainsFunc(a.Identities, matches) {
		return errors.New("the signer is not among the identities that are trusted")
	}
	return nil
}

// verify checks that the CA issued the signing certificate, and that the CA and the chain were
// valid when the signature was made. trustedTimes are the times of signing that timestamps or log
// entries prove, and each of them is checked.
//
// If no time of signing is proven, the CA and the chain must be valid now. The signature then
// expires as soon as the CA or a certificate in the chain does.
func (ca *certificateAuthority) verify(now time.Time, e *evidence, trustedTimes []period) (expires time.Time, err error) {
	at := now
	if len(trustedTimes) > 0 {
		at = trustedTimes[0].start
	}
	var chain []*x509.Certificate
	// chainTo may find no chain merely because a certificate is not valid at the time "at". So also
	// try the start and the end of the signing certificate's validity period. This lets the code
	// below report an expired certificate as expired, rather than as untrusted.
	for _, t := range []time.Time{at, e.certificate.NotBefore, e.certificate.NotAfter} {
		chain = e.chainTo(ca, t)
		if chain != nil {
			break
		}
	}
	if chain == nil {
		return time.Time{}, errUntrusted
	}
	valid := ca.validFor
	for _, c := range chain {
		valid = valid.intersect(period{c.NotBefore, c.NotAfter})
	}
	switch {
	case slices.ContainsFunc(trustedTimes, func(signed period) bool { return !valid.contains(signed.start) || !valid.contains(signed.end) }):
		return time.Time{}, errors.New("the certificate or its CA was not valid when the signature was made")
	case len(trustedTimes) > 0:
		return time.Time{}, nil
	case now.After(valid.end):
		return time.Time{}, errors.New(expiredReason(valid.end))
	case now.Before(valid.start):
		return time.Time{}, errors.New("the certificate or its CA is not valid before " + day(valid.start))
	}
	return valid.end, nil
}
