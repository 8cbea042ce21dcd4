package signature

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
)

// Signature is what is known of a signature.
type Signature struct {
	// Images are the manifests that are signed.
	Images []digest.Digest
	// Identity is who the certificate names; "" if there is none. Issuer is the service
	// where the signer was logged in; "" if unknown.
	Identity, Issuer string
	// Statement is the type of what is signed, if it says more than "this image"; "" for a
	// plain signature.
	Statement string
	// Verified names the authority that the signature was verified with; "" for none.
	Verified string
	// Ends is when Verified no longer counts, since the certificate ends and nothing says
	// when the signature was made; zero: never.
	Ends time.Time
	// Problem says why it is not verified, or will not be after Ends.
	Problem string
}

// Check returns the signature as it counts now.
func (s Signature) Check(now time.Time) Signature {
	if s.Verified != "" && !s.Ends.IsZero() && now.After(s.Ends) {
		s.Verified = ""
	}
	if s.Verified != "" {
		s.Problem = ""
	}
	return s
}

func expired(end time.Time) string {
	return "the certificate ended on " + day(end) + ", and no trusted timestamp says that the signature is older"
}

func day(t time.Time) string { return t.UTC().Format("2 January 2006") }

// Store has the authorities of the operator's. The nil Store has none.
type Store struct{ authorities []*authority }

// proof is a signature with what belongs to it, as all forms have it.
type proof struct {
	signature []byte
	// verifies reports whether the signature was made with a key.
	verifies func(key any) bool
	chain    []*x509.Certificate // the signer's certificate first; empty: made with a key alone
	times    []func(*authority) (time.Time, error)
}

// errNoAuthority is the reason if nothing is closer to the truth.
var errNoAuthority = errors.New("no configured key or authority has made it")

// judge asks all authorities for a signature.
func (s *Store) judge(now time.Time, p *proof, found *Signature) {
	if len(p.chain) > 0 {
		found.Identity, found.Issuer = identityOf(p.chain[0])
		if !p.verifies(p.chain[0].PublicKey) {
			found.Problem = "it does not match its certificate"
			return
		}
	}
	if s == nil || len(s.authorities) == 0 {
		found.Problem = "no keys are configured"
		return
	}
	problem := errNoAuthority
	for _, a := range s.authorities {
		ends, err := a.accepts(now, p, found)
		if err == nil {
			found.Verified, found.Ends = a.name, ends
			if !ends.IsZero() {
				found.Problem = expired(ends)
			}
			return
		}
		if !errors.Is(err, errNoAuthority) {
			problem = fmt.Errorf("%s: %w", a.name, err)
		}
	}
	found.Problem = problem.Error()
}
