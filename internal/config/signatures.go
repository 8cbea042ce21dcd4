package config

import (
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// checkSignatures checks the signatures section, but leaves reading the key and certificate files
// to package options. Reading them needs the signature libraries, and the storage driver, which
// imports this package, should not depend on those.
func (d *decoder) checkSignatures(list []Authority) {
	for i, a := range list {
		at := fmt.Sprintf("signatures[%d].", i)
		if a.Name != "" && slices.ContainsFunc(list[:i], func(b Authority) bool { return b.Name == a.Name }) {
			d.bad(at+"name", a.Name, "a name that no other entry has")
		}
		if a.File == "" {
			d.missing(at+"file", "; give a public key, CA certificates, or a Sigstore trusted root")
		}
		for _, identity := range a.Identities {
			if err := policy.CheckDoubleStar(identity); err != nil {
				d.warn(at+"identities", fmt.Sprintf("bad value %q: %s", identity, err))
			}
		}
	}
}
