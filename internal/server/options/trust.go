package options

import (
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
)

// TrustStore reads the keys and CAs in the signatures section of the configuration. It returns a
// nil store if there is no such section.
//
// The result mistakes lists settings that are valid, but do not have the effect that they appear to
// have. Unlike err, mistakes do not prevent the registry from starting. Every message begins with
// the configuration key that it is about.
func TrustStore(c *config.Config) (trust *signature.TrustStore, mistakes []error, err error) {
	for i, authority := range c.Signatures {
		entry, err := signature.New([]signature.Source{signature.Source(authority)})
		if err != nil {
			return nil, nil, fmt.Errorf("signatures[%d].file: %w", i, err)
		}
		for _, m := range entry.Mistakes() {
			mistakes = append(mistakes, fmt.Errorf("signatures[%d].%s: %s", i, m.Field, m.Text))
		}
		trust = trust.With(entry)
	}
	return trust, mistakes, nil
}
