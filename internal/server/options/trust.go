package options

import (
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
)

// TrustStore reads the keys and CAs that the signatures section names. The store is nil without
// that section. The mistakes are settings of an entry that cannot have their apparent effect; they
// do not prevent a start. Each mistake and the error begin with their key.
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
