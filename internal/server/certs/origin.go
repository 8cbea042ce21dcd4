package certs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"strings"

	"golang.org/x/crypto/acme"
)

// originSuffix marks the file that says which ACME directory has issued a cached certificate. It
// holds the certificate's fingerprint and the directory's URL. The fingerprint is needed because
// earlier versions replace a certificate without updating this file.
const originSuffix = "+origin"

func fingerprint(leaf *x509.Certificate) string { return fmt.Sprintf("%x", sha256.Sum256(leaf.Raw)) }

// recordOrigin records that the configured authority has issued the certificate in a file of the
// cache. It ignores errors, because a certificate works without this record.
func (a *authority) recordOrigin(ctx context.Context, file string, leaf *x509.Certificate) {
	record := []byte(fingerprint(leaf) + " " + a.options.directory() + "\n")
	if stored, _ := a.cache.Get(ctx, file+originSuffix); !bytes.Equal(stored, record) {
		_ = a.cache.Put(ctx, file+originSuffix, record)
	}
}

// isForeign reports whether a certificate is known to come from another authority than the
// configured one.
func (a *authority) isForeign(ctx context.Context, file string, leaf *x509.Certificate) bool {
	record, _ := a.cache.Get(ctx, file+originSuffix) // Without a record, the origin is unknown.
	if url, ok := strings.CutPrefix(string(record), fingerprint(leaf)+" "); ok {
		return strings.TrimSpace(url) != a.options.directory()
	}
	// The staging authority of Let's Encrypt can be recognized by its name.
	return a.options.directory() == acme.LetsEncryptURL && strings.HasPrefix(leaf.Issuer.CommonName, "(STAGING)")
}
