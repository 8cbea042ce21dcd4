package signature

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	_ "crypto/sha512" // for crypto.SHA384 and SHA512
	"crypto/x509"
	"encoding/asn1"
	"slices"
)

// maxRSA bounds RSA keys in bits. The time of a check grows with the square.
const maxRSA = 8192

// isQuick reports whether a check with a key takes little time.
func isQuick(key crypto.PublicKey) bool {
	k, isRSA := key.(*rsa.PublicKey)
	return !isRSA || k.N.BitLen() <= maxRSA
}

// verifies reports whether a key has made a signature of a message, with a hash that its
// kind of key is used with.
func verifies(key crypto.PublicKey, message, signature []byte) bool {
	if k, ok := key.(ed25519.PublicKey); ok {
		return ed25519.Verify(k, message, signature)
	}
	return slices.ContainsFunc([]crypto.Hash{crypto.SHA256, crypto.SHA384, crypto.SHA512}, func(hash crypto.Hash) bool {
		h := hash.New()
		_, _ = h.Write(message)
		return verifiesHash(key, hash, h.Sum(nil), signature)
	})
}

// verifiesHash is verifies for a message of which only the hash is known.
func verifiesHash(key crypto.PublicKey, hash crypto.Hash, sum, signature []byte) bool {
	switch k := key.(type) {
	case *ecdsa.PublicKey:
		return ecdsa.VerifyASN1(k, sum, signature)
	case *rsa.PublicKey:
		return isQuick(k) && (rsa.VerifyPKCS1v15(k, hash, sum, signature) == nil || rsa.VerifyPSS(k, hash, sum, signature, nil) == nil)
	}
	return false
}

// Extensions of the certificates that Sigstore issues.
var (
	issuerOID    = asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57264, 1, 8}
	oldIssuerOID = asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57264, 1, 1} // text without a type
)

// identityOf returns who a certificate names, and where they were logged in.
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
		case e.Id.Equal(oldIssuerOID):
			issuer = string(e.Value)
		}
	}
	return identity, issuer
}
