package signature

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	_ "crypto/sha512" // for crypto.SHA384 and crypto.SHA512
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
)

const (
	// maxRSABits bounds RSA keys, because verification time is quadratic in their size.
	maxRSABits = 8192
	// maxChain bounds the length of a certificate chain.
	maxChain = 10
)

func isOversized(key crypto.PublicKey) bool {
	k, isRSA := key.(*rsa.PublicKey)
	return isRSA && k.N.BitLen() > maxRSABits
}

// parseCertificates parses a chain, and rejects chains that would be slow to verify.
func parseCertificates(list []rawBytes) (chain []*x509.Certificate, err error) {
	if len(list) == 0 || len(list) > maxChain {
		return nil, fmt.Errorf("the certificate chain must have 1 to %d certificates", maxChain)
	}
	for _, raw := range list {
		c, err := x509.ParseCertificate(raw.DER)
		if err != nil {
			return nil, fmt.Errorf("a certificate cannot be parsed: %w", err)
		}
		if isOversized(c.PublicKey) {
			return nil, fmt.Errorf("a certificate has an RSA key of more than %d bits", maxRSABits)
		}
		chain = append(chain, c)
	}
	return chain, nil
}

func newPool(lists ...[]*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range slices.Concat(lists...) {
		pool.AddCert(c)
	}
	return pool
}

// hashesFor returns the hash functions that Sigstore bundles and logs may use with a key. These are
// SHA-256 for every key, and also SHA-384 for a P-384 key or SHA-512 for a P-521 key.
func hashesFor(key crypto.PublicKey) []crypto.Hash {
	if k, ok := key.(*ecdsa.PublicKey); ok {
		switch k.Curve {
		case elliptic.P384():
			return []crypto.Hash{crypto.SHA256, crypto.SHA384}
		case elliptic.P521():
			return []crypto.Hash{crypto.SHA256, crypto.SHA512}
		}
	}
	return []crypto.Hash{crypto.SHA256}
}

// verifySignature checks a signature with Sigstore's algorithms: Ed25519, RSA PKCS #1 v1.5, or
// ECDSA. It tries the given hashes; the default is hashesFor(key).
func verifySignature(key crypto.PublicKey, message, signature []byte, hashes ...crypto.Hash) bool {
	if len(hashes) == 0 {
		hashes = hashesFor(key)
	}
	var verify func(hash crypto.Hash, sum []byte) bool
	switch k := key.(type) {
	case ed25519.PublicKey:
		return ed25519.Verify(k, message, signature)
	case *ecdsa.PublicKey:
		verify = func(_ crypto.Hash, sum []byte) bool { return ecdsa.VerifyASN1(k, sum, signature) }
	case *rsa.PublicKey:
		verify = func(hash crypto.Hash, sum []byte) bool {
			return !isOversized(k) && rsa.VerifyPKCS1v15(k, hash, sum, signature) == nil
		}
	default:
		return false
	}
	return slices.ContainsFunc(hashes, func(hash crypto.Hash) bool {
		h := hash.New()
		_, _ = h.Write(message)
		return verify(hash, h.Sum(nil))
	})
}

// These are the OIDs of the certificate extensions in which Fulcio records the OIDC issuer.
var (
	issuerOID       = asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57264, 1, 8}
	legacyIssuerOID = asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57264, 1, 1} // raw text, not DER
)

// identityOf returns the identity that a certificate names: its first URI, or else its first email
// address, or else its subject. It also returns the OIDC issuer, or "" if the certificate names
// none.
func identityOf(c *x509.Certificate) (identity, issuer string) {
	switch {
	case len(c.URIs) > 0:
		identity = c.URIs[0].String()
	case len(c.EmailAddresses) > 0:
		identity = c.EmailAddresses[0]
	default:
		identity = c.Subject.String()
	}
	for _, e := range c.Extensions {
		switch {
		case e.Id.Equal(issuerOID):
			_, _ = asn1.Unmarshal(e.Value, &issuer)
			return identity, issuer
		case e.Id.Equal(legacyIssuerOID):
			issuer = string(e.Value)
		}
	}
	return identity, issuer
}

// setSigner records the identity that a certificate claims.
func (s *Signature) setSigner(c *x509.Certificate) {
	identity, issuer := identityOf(c)
	s.Identity, s.Issuer = clip.Text(identity, maxText), clip.Text(issuer, maxText)
}
