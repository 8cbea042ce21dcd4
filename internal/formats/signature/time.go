package signature

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"slices"
	"time"

	notaryx509 "github.com/notaryproject/notation-core-go/x509"
	"github.com/notaryproject/tspclient-go"
)

// period is a closed interval of time. If start or end is zero, the period is unbounded on that
// side.
type period struct{ start, end time.Time }

// parsePeriod parses the field validFor of a Sigstore trusted root. If the field is absent, the
// period is unbounded.
func parsePeriod(raw json.RawMessage) (p period, err error) {
	var times struct{ Start, End time.Time }
	if raw != nil {
		err = json.Unmarshal(raw, &times)
	}
	return period{times.Start, times.End}, err
}

func (p period) contains(t time.Time) bool {
	return !t.Before(p.start) && (p.end.IsZero() || !t.After(p.end))
}

// intersect returns the overlap of two periods. The period q must have an end.
func (p period) intersect(q period) period {
	if q.start.After(p.start) {
		p.start = q.start
	}
	if p.end.IsZero() || q.end.Before(p.end) {
		p.end = q.end
	}
	return p
}

// A timeSource checks one timestamp or transparency log entry of a signature, and returns the time
// of signing that it proves. The time is a period, because a timestamp may have a margin of error.
// The result is false if the proof is for another signature, or if the given authority does not
// trust it.
type timeSource func(*authority) (period, bool)

// maxTimeSources limits the number of timestamps of one signature. The same limit applies to its
// log entries.
const maxTimeSources = 8

// sigstoreTimestamp returns the time source for a timestamp in a Sigstore signature. der is the
// timestamp, as an RFC 3161 response.
func sigstoreTimestamp(der, signature []byte) timeSource {
	return func(a *authority) (period, bool) {
		var response tspclient.Response
		if response.UnmarshalBinary(der) != nil {
			return period{}, false
		}
		token, err := response.SignedToken()
		if err != nil {
			return period{}, false
		}
		for _, tsa := range a.tsas {
			// Supply the timestamp authority's certificates from the trust store, because a
			// Sigstore timestamp may not include the certificates that are needed to verify it.
			if stamp, _ := tsa.verifyTimestamp(*token, signature, slices.Concat(tsa.roots, tsa.intermediates)); stamp != nil {
				return period{stamp.Value, stamp.Value}, true
			}
		}
		return period{}, false
	}
}

// notationTimestamp returns the time source for the RFC 3161 timestamp token of a Notary Project
// envelope.
func notationTimestamp(der, signature []byte) timeSource {
	return func(a *authority) (period, bool) {
		token, err := tspclient.ParseSignedToken(der)
		if err != nil {
			return period{}, false
		}
		for _, tsa := range a.tsas {
			stamp, chain := tsa.verifyTimestamp(*token, signature, nil)
			if stamp != nil && notaryx509.ValidateTimestampingCertChain(chain) == nil {
				return period{stamp.Value.Add(-stamp.Accuracy), stamp.Value.Add(stamp.Accuracy)}, true
			}
		}
		return period{}, false
	}
}

// verifyTimestamp checks that the timestamp authority ca issued the token for the given signature.
// It returns the timestamp and its certificate chain, or nil if the check fails. The chain may use
// the certificates in "extra" besides those in the token.
func (ca *certificateAuthority) verifyTimestamp(token tspclient.SignedToken, signature []byte, extra []*x509.Certificate) (*tspclient.Timestamp, []*x509.Certificate) {
	if len(token.Certificates) > maxChain || len(token.SignerInfos) > maxChain ||
		slices.ContainsFunc(token.Certificates, func(c *x509.Certificate) bool { return isOversized(c.PublicKey) }) {
		return nil, nil
	}
	info, err := token.Info()
	if err != nil {
		return nil, nil
	}
	stamp, err := info.Validate(signature)
	if err != nil || !ca.validFor.contains(stamp.Value) {
		return nil, nil
	}
	token.Certificates = slices.Concat(token.Certificates, extra)
	chain, err := token.Verify(context.Background(), x509.VerifyOptions{Roots: newPool(ca.roots), CurrentTime: stamp.Value})
	if err != nil {
		return nil, nil
	}
	return stamp, chain
}
