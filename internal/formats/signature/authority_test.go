package signature

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/json"
	"encoding/pem"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// pki is a certificate authority with a transparency log and a timestamp authority, as a
// company or Sigstore has them.
type pki struct {
	t               testing.TB
	ca, stamper     *x509.Certificate
	caKey, stampKey *ecdsa.PrivateKey
	logKey          *ecdsa.PrivateKey
}

const (
	issuer = "https://login.example.com"
	robot  = "https://git.example.com/shop/app/release.yml@refs/heads/main"
)

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	return key
}

func newPKI(t testing.TB) *pki {
	p := &pki{t: t, caKey: newKey(t), stampKey: newKey(t), logKey: newKey(t)}
	now := time.Now()
	p.ca = p.certificate(&x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotBefore: now.AddDate(-5, 0, 0), NotAfter: now.AddDate(5, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, p.caKey.Public())
	usage, err := asn1.Marshal([]asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 8}})
	require.NoError(t, err)
	p.stamper = p.certificate(&x509.Certificate{
		Subject: pkix.Name{CommonName: "TSA"}, NotBefore: now.AddDate(-5, 0, 0), NotAfter: now.AddDate(5, 0, 0), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 37}, Critical: true, Value: usage}},
	}, p.stampKey.Public())
	return p
}

// certificate has the authority sign a certificate; the first one signs itself.
func (p *pki) certificate(template *x509.Certificate, key crypto.PublicKey) *x509.Certificate {
	p.t.Helper()
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	parent := p.ca
	if parent == nil {
		parent = template
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, p.caKey)
	require.NoError(p.t, err)
	c, err := x509.ParseCertificate(der)
	require.NoError(p.t, err)
	return c
}

// signer returns a certificate of ten minutes for robot.
func (p *pki) signer(key crypto.PublicKey, from time.Time) *x509.Certificate {
	name, err := url.Parse(robot)
	require.NoError(p.t, err)
	login, err := asn1.MarshalWithParams(issuer, "utf8")
	require.NoError(p.t, err)
	return p.certificate(&x509.Certificate{
		NotBefore: from, NotAfter: from.Add(10 * time.Minute), KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
		URIs: []*url.URL{name}, ExtraExtensions: []pkix.Extension{{Id: issuerOID, Value: login}},
	}, key)
}

// stamp returns a token of the timestamp authority, as RFC 3161 and 5652 describe it.
func (p *pki) stamp(message []byte, at time.Time) []byte {
	p.t.Helper()
	marshal := func(v any, params string) []byte {
		der, err := asn1.MarshalWithParams(v, params)
		require.NoError(p.t, err)
		return der
	}
	type algorithm struct{ ID asn1.ObjectIdentifier }
	var (
		sha256ID = algorithm{asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 2, 1}}
		ecdsaID  = algorithm{asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}}
		infoID   = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 16, 1, 4}
	)
	type imprint struct {
		Algorithm algorithm
		Hash      []byte
	}
	sum := func(b []byte) []byte { s := sha256.Sum256(b); return s[:] }
	info := marshal(struct {
		Version int
		Policy  asn1.ObjectIdentifier
		Imprint imprint
		Serial  int
		Time    time.Time `asn1:"generalized"`
	}{1, asn1.ObjectIdentifier{1, 2, 3}, imprint{sha256ID, sum(message)}, 1, at.UTC().Truncate(time.Second)}, "")

	type attribute struct {
		ID    asn1.ObjectIdentifier
		Value []asn1.RawValue `asn1:"set"`
	}
	attributes := []attribute{
		{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 3}, []asn1.RawValue{{FullBytes: marshal(infoID, "")}}},
		{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 4}, []asn1.RawValue{{FullBytes: marshal(sum(info), "")}}},
		{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 16, 2, 47}, []asn1.RawValue{{FullBytes: marshal(struct{ List []struct{ Hash []byte } }{[]struct{ Hash []byte }{{sum(p.stamper.Raw)}}}, "")}}},
	}
	signature, err := ecdsa.SignASN1(rand.Reader, p.stampKey, sum(marshal(attributes, "set")))
	require.NoError(p.t, err)
	type signerInfo struct {
		Version int
		SID     struct {
			Issuer asn1.RawValue
			Serial *big.Int
		}
		Digest     algorithm
		Attributes []attribute `asn1:"tag:0,set"`
		Algorithm  algorithm
		Signature  []byte
	}
	signer := signerInfo{Version: 1, Digest: sha256ID, Attributes: attributes, Algorithm: ecdsaID, Signature: signature}
	signer.SID.Issuer.FullBytes, signer.SID.Serial = p.stamper.RawIssuer, p.stamper.SerialNumber
	return marshal(struct {
		ID   asn1.ObjectIdentifier
		Data any `asn1:"explicit,tag:0"`
	}{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 2}, struct {
		Version int
		Digests []algorithm `asn1:"set"`
		Content struct {
			ID   asn1.ObjectIdentifier
			Info []byte `asn1:"explicit,tag:0"`
		}
		Signers []signerInfo `asn1:"set"`
	}{3, []algorithm{sha256ID}, struct {
		ID   asn1.ObjectIdentifier
		Info []byte `asn1:"explicit,tag:0"`
	}{infoID, info}, []signerInfo{signer}}}, "")
}

func write(t testing.TB, name string, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path, content, 0o600))
	return path
}

func pemOf(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func keyFile(t testing.TB, key *ecdsa.PrivateKey) string {
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	require.NoError(t, err)
	return write(t, "release.pub", pemOf("PUBLIC KEY", der))
}

// trustedRoot returns a file as Sigstore publishes it.
func (p *pki) trustedRoot() string {
	type list = []any
	type object = map[string]any
	chain := func(certificates ...*x509.Certificate) object {
		raw := list{}
		for _, c := range certificates {
			raw = append(raw, rawKey{c.Raw})
		}
		return object{"certChain": object{"certificates": raw}}
	}
	logKey, err := x509.MarshalPKIXPublicKey(p.logKey.Public())
	require.NoError(p.t, err)
	content, err := json.Marshal(object{
		"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
		"tlogs":     list{object{"publicKey": rawKey{logKey}}}, "certificateAuthorities": list{chain(p.ca)}, "timestampAuthorities": list{chain(p.stamper, p.ca)},
	})
	require.NoError(p.t, err)
	return write(p.t, "trusted_root.json", content)
}

func newStore(t testing.TB, sources ...Source) *Store {
	t.Helper()
	s, err := New(sources)
	require.NoError(t, err)
	return s
}

// A file that is no authority is an error that names it.
func TestNew(t *testing.T) {
	p, key := newPKI(t), newKey(t)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	root := p.trustedRoot()
	for want, source := range map[string]Source{
		"no such file":         {File: "/none"},
		"it has a PRIVATE KEY": {File: write(t, "key", pemOf("PRIVATE KEY", private))},
		"no public key":        {File: write(t, "empty", nil)},
		"everybody can get":    {File: root},
		"no certificateAuth":   {File: write(t, "json", []byte("{}")), Issuer: issuer, Identities: []string{"**"}},
		"is no pattern":        {File: root, Issuer: issuer, Identities: []string{"["}},
		"holds no certificate": {File: keyFile(t, key), Timestamps: keyFile(t, key)},
	} {
		_, err := New([]Source{source})
		require.ErrorContains(t, err, want)
	}
}
