package peers

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"time"
)

// ErrWrongSecret means that a peer knows none of the cluster secrets.
var ErrWrongSecret = errors.New("the peer has a different cluster secret; copy the same secret file to all machines")

// tlsCredentials holds this process's certificate and the certificate authorities derived from the
// cluster secrets.
type tlsCredentials struct {
	authorities []*x509.Certificate
	config      *tls.Config   // for both clients and servers
	replaced    chan struct{} // closed when the secrets change
}

// newCredentials derives a certificate authority from each secret. It generates a key for this
// process, and has each authority sign a certificate for that key.
func newCredentials(secrets []string) (*tlsCredentials, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	r := &tlsCredentials{replaced: make(chan struct{})}
	proof := tls.Certificate{PrivateKey: private}
	for _, s := range secrets {
		seed, err := hkdf.Key(sha256.New, []byte(s), nil, "elliptics-registry: certificate authority of a cluster", ed25519.SeedSize)
		if err != nil {
			return nil, err
		}
		key := ed25519.NewKeyFromSeed(seed)
		authority := &x509.Certificate{Version: 3, PublicKeyAlgorithm: x509.Ed25519, PublicKey: key.Public(), BasicConstraintsValid: true, IsCA: true}
		// X.509 requires validity dates, but members never check them.
		leaf := &x509.Certificate{NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
		der, err := x509.CreateCertificate(rand.Reader, leaf, authority, public, key)
		if err != nil {
			return nil, err
		}
		r.authorities = append(r.authorities, authority)
		proof.Certificate = append(proof.Certificate, der)
	}
	r.config = &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{proof},
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // Names and dates are ignored; VerifyConnection checks the signature.
		VerifyConnection:   r.verify,
		// Disable session tickets, because a ticket could stay valid after its secret has been
		// removed.
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
	return r, nil
}

// equals reports whether two credentials were derived from the same secrets.
func (r *tlsCredentials) equals(other *tlsCredentials) bool {
	return slices.EqualFunc(r.authorities, other.authorities, hasSameKey)
}

// overlaps reports whether two credentials have a secret in common.
func (r *tlsCredentials) overlaps(other *tlsCredentials) bool {
	return slices.ContainsFunc(r.authorities, func(a *x509.Certificate) bool {
		return slices.ContainsFunc(other.authorities, func(b *x509.Certificate) bool { return hasSameKey(a, b) })
	})
}

func hasSameKey(a, b *x509.Certificate) bool {
	return a.PublicKey.(ed25519.PublicKey).Equal(b.PublicKey)
}

// verify returns nil if one of the authorities has signed the peer's key.
func (r *tlsCredentials) verify(state tls.ConnectionState) error {
	certs := state.PeerCertificates
	for _, c := range certs[:min(len(certs), maxSecrets)] {
		// The TLS handshake proves only that the peer owns the key in its first certificate. Skip
		// certificates for other keys, because the peer could have copied them from a real member.
		if !bytes.Equal(c.RawSubjectPublicKeyInfo, certs[0].RawSubjectPublicKeyInfo) {
			continue
		}
		for _, a := range r.authorities {
			if c.CheckSignatureFrom(a) == nil {
				return nil
			}
		}
	}
	return ErrWrongSecret
}
