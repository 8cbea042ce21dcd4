package config

import (
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
)

// checkSignatures reads the keys and certificates.
func (d *decoder) checkSignatures(list []Authority) {
	for i, a := range list {
		at := fmt.Sprintf("signatures[%d].file", i)
		if a.File == "" {
			d.missing(at, "; give a public key, certificates, or a trusted root of Sigstore's")
		} else if _, err := signature.New([]signature.Source{signature.Source(a)}); err != nil {
			d.refuse(at, err.Error())
		}
	}
}
