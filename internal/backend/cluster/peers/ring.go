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

// ErrWrongSecret is the error for a peer that knows none of the secrets.
var ErrWrongSecret = errors.New("has another secret: all machines of a cluster need the same file")

// ring is what a process proves with, and accepts, until its secrets change.
type ring struct {
	authorities []*x509.Certificate
	config      *tls.Config // for both sides
	replaced    chan struct{}
}

// newRing derives a certificate authority from each secret, and has each sign a certificate for a new
// key of this process.
func newRing(secrets []string) (*ring, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	r := &ring{replaced: make(chan struct{})}
	proof := tls.Certificate{PrivateKey: private}
	for _, s := range secrets {
		seed, err := hkdf.Key(sha256.New, []byte(s), nil, "elliptics-registry: certificate authority of a cluster", ed25519.SeedSize)
		if err != nil {
			return nil, err
		}
		key := ed25519.NewKeyFromSeed(seed)
		authority := &x509.Certificate{Version: 3, PublicKeyAlgorithm: x509.Ed25519, PublicKey: key.Public(), BasicConstraintsValid: true, IsCA: true}
		// Nobody looks at the dates, but they must be there.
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
		InsecureSkipVerify: true, // of names and dates; verify does the rest
		VerifyConnection:   r.verify,
		// A ticket could outlive a secret.
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
	return r, nil
}

// equals reports whether two rings are made of the same secrets.
func (r *ring) equals(other *ring) bool {
	return slices.EqualFunc(r.authorities, other.authorities, func(a, b *x509.Certificate) bool {
		return a.PublicKey.(ed25519.PublicKey).Equal(b.PublicKey)
	})
}

// verify returns nil if one of the authorities has signed the key of the peer.
func (r *ring) verify(state tls.ConnectionState) error {
	certs := state.PeerCertificates
	for _, c := range certs[:min(len(certs), maxSecrets)] {
		// TLS has proved the key of the first certificate only. Others may be copied.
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
