package signature

import (
	"fmt"

	"github.com/opencontainers/go-digest"
)

// Digest returns a hash of everything that the store trusts, so that callers can detect a change.
// The hash covers the content that the key and certificate files had when they were read, but not
// their paths.
func (s *TrustStore) Digest() digest.Digest {
	sum := digest.SHA256.Digester()
	if s != nil {
		for _, a := range s.authorities {
			fmt.Fprintf(sum.Hash(), "%q %q %q %q\n", a.Name, a.Issuer, a.Identities, a.contents)
		}
	}
	return sum.Digest()
}
