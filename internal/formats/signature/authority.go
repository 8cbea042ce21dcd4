package signature

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// Source says where an authority is, and whom it may vouch for.
type Source struct {
	// File has a public key or certificates in PEM, or a trusted root of Sigstore's.
	File string
	// Timestamps has certificates of timestamp authorities in PEM; "" for none but those of
	// a trusted root.
	Timestamps string
	// Issuer is the service where signers must have been logged in, and Identities are
	// patterns of them; none: any. A trusted root needs both, since everybody gets a
	// certificate there.
	Issuer     string
	Identities []string
}

// authority is a Source that was read.
type authority struct {
	Source
	name   string // of the file
	keys   []crypto.PublicKey
	roots  *x509.CertPool // nil: it has keys
	stamps []stampAuthority
	logs   map[string]crypto.PublicKey // transparency logs by their ID
}

// New reads authorities.
func New(sources []Source) (*Store, error) {
	s := new(Store)
	for _, source := range sources {
		a, err := read(source)
		if err != nil {
			return nil, err
		}
		s.authorities = append(s.authorities, a)
	}
	return s, nil
}

func read(source Source) (*authority, error) {
	a := &authority{Source: source, name: filepath.Base(source.File)}
	content, err := credentials.ReadText(source.File)
	if err != nil {
		return nil, err
	}
	if bytes.HasPrefix(bytes.TrimSpace(content), []byte("{")) {
		err = a.readTrustedRoot(content)
	} else {
		err = a.readPEM(content)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source.File, err)
	}
	if source.Timestamps != "" {
		certificates, err := credentials.ReadCertificates(source.Timestamps)
		if err != nil {
			return nil, err
		}
		a.stamps = append(a.stamps, newStampAuthority(certificates))
	}
	for _, pattern := range source.Identities {
		if !doublestar.ValidatePattern(pattern) {
			return nil, fmt.Errorf("%q is no pattern: check its brackets, braces, and backslashes", pattern)
		}
	}
	return a, nil
}

func (a *authority) readPEM(content []byte) error {
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		switch block.Type {
		case "PUBLIC KEY":
			key, err := x509.ParsePKIXPublicKey(block.Bytes)
			if err != nil {
				return err
			}
			a.keys = append(a.keys, key)
		case "CERTIFICATE":
			c, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return err
			}
			a.add(c)
		default:
			return fmt.Errorf("it has a %s; give a public key or certificates", block.Type)
		}
	}
	if len(a.keys) == 0 && a.roots == nil {
		return errors.New("it has no public key and no certificate in PEM, and is no trusted root of Sigstore's")
	}
	return nil
}

func (a *authority) add(certificates ...*x509.Certificate) {
	if a.roots == nil {
		a.roots = x509.NewCertPool()
	}
	for _, c := range certificates {
		a.roots.AddCert(c)
	}
}

// rawKey is a key or a certificate in Sigstore's JSON.
type rawKey struct {
	RawBytes []byte `json:"rawBytes"`
}

// readTrustedRoot reads what "cosign trusted-root create" writes.
func (a *authority) readTrustedRoot(content []byte) error {
	type chain struct {
		CertChain struct {
			Certificates []rawKey `json:"certificates"`
		} `json:"certChain"`
	}
	var root struct {
		Logs []struct {
			PublicKey rawKey `json:"publicKey"`
		} `json:"tlogs"`
		Authorities []chain `json:"certificateAuthorities"`
		Timestamps  []chain `json:"timestampAuthorities"`
	}
	if err := json.Unmarshal(content, &root); err != nil {
		return err
	}
	if len(root.Authorities) == 0 {
		return errors.New("it has no certificateAuthorities")
	}
	if a.Issuer == "" || len(a.Identities) == 0 {
		return errors.New("everybody can get a certificate of this authority: give issuer and identities, to say whose signatures count")
	}
	for _, c := range root.Authorities {
		certificates, err := parseCertificates(c.CertChain.Certificates)
		if err != nil {
			return err
		}
		a.add(certificates...)
	}
	for _, c := range root.Timestamps {
		certificates, err := parseCertificates(c.CertChain.Certificates)
		if err != nil {
			return err
		}
		a.stamps = append(a.stamps, newStampAuthority(certificates))
	}
	a.logs = make(map[string]crypto.PublicKey)
	for _, l := range root.Logs {
		key, err := x509.ParsePKIXPublicKey(l.PublicKey.RawBytes)
		if err != nil {
			continue // of a kind that is not known here, as new logs may have
		}
		id := sha256.Sum256(l.PublicKey.RawBytes)
		a.logs[hex.EncodeToString(id[:])] = key
	}
	return nil
}

// accepts returns an error unless the authority vouches for a signature. ends is as in
// Signature.
func (a *authority) accepts(now time.Time, p *proof, found *Signature) (ends time.Time, err error) {
	if len(p.chain) == 0 {
		if !slices.ContainsFunc(a.keys, func(key crypto.PublicKey) bool { return p.verifies(key) }) {
			return ends, errNoAuthority
		}
		return ends, nil
	}
	if a.roots == nil {
		return ends, errNoAuthority
	}
	signer := p.chain[0]
	between := x509.NewCertPool()
	for _, c := range p.chain[1:] {
		between.AddCert(c)
	}
	valid := func(at time.Time) error {
		_, err := signer.Verify(x509.VerifyOptions{Roots: a.roots, Intermediates: between, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning}})
		return err
	}
	if valid(signer.NotBefore) != nil && valid(signer.NotAfter) != nil && valid(now) != nil {
		return ends, errNoAuthority
	}
	if a.Issuer != "" && found.Issuer != a.Issuer {
		return ends, fmt.Errorf("signers must log in at %s", a.Issuer)
	}
	if len(a.Identities) > 0 && !slices.ContainsFunc(a.Identities, func(pattern string) bool { return doublestar.MatchUnvalidated(pattern, found.Identity) }) {
		return ends, errors.New("this signer is not among the identities")
	}
	var late error
	for _, at := range p.times {
		made, err := at(a)
		if err != nil {
			continue // from another authority, or not about this signature
		}
		if late = valid(made); late == nil {
			return ends, nil
		}
	}
	switch {
	case late != nil:
		return ends, errors.New("the certificate was not valid when the signature was made")
	case now.After(signer.NotAfter):
		return ends, errors.New(expired(signer.NotAfter))
	}
	return signer.NotAfter, valid(now)
}

// parseCertificates reads certificates. Keys with which a check would take long are
// refused.
func parseCertificates(list []rawKey) (chain []*x509.Certificate, err error) {
	if len(list) == 0 || len(list) > maxChain {
		return nil, fmt.Errorf("it has %d certificates, where 1 to %d can be", len(list), maxChain)
	}
	for _, raw := range list {
		c, err := x509.ParseCertificate(raw.RawBytes)
		if err != nil {
			return nil, err
		}
		if !isQuick(c.PublicKey) {
			return nil, errors.New("the key of a certificate is too long")
		}
		chain = append(chain, c)
	}
	return chain, nil
}

// maxChain bounds the certificates of a signature.
const maxChain = 10
