package signature

import (
	"fmt"

	"github.com/opencontainers/go-digest"
)

// Digest identifies what the store trusts. It covers the content that the files had when they were
// read, but not their paths.
func (s *TrustStore) Digest() digest.Digest {
	sum := digest.SHA256.Digester()
	if s != nil {
		for _, a := range s.authorities {
			fmt.Fprintf(sum.Hash(), "%q %q %q %q\n", a.Name, a.Issuer, a.Identities, a.contents)
		}
	}
	return sum.Digest()
}
