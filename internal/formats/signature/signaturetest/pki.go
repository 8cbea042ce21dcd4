package signaturetest

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// These constants identify the signer that every test case trusts.
const (
	Issuer   = "https://login.example.com"
	Identity = "https://git.example.com/shop/app/release.yml@refs/heads/main"
)

type (
	object = map[string]any
	array  = []any
)

// pki is a CA with a transparency log and a timestamp authority.
type pki struct {
	t                     testing.TB
	ca, tsa               *x509.Certificate
	root                  *x509.Certificate // the issuer of ca; nil if ca is self-signed
	caKey, tsaKey, logKey *ecdsa.PrivateKey
}

func newKey(t testing.TB, curve elliptic.Curve) *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	require.NoError(t, err)
	return key
}

func newPKI(t testing.TB, start, end time.Time) *pki {
	p := &pki{t: t, caKey: newKey(t, elliptic.P256()), tsaKey: newKey(t, elliptic.P256()), logKey: newKey(t, elliptic.P256())}
	p.ca = p.issue(&x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotBefore: start, NotAfter: end,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, p.caKey.Public())
	// RFC 3161 requires a critical extended key usage, which Go does not write by itself.
	timestamping, err := asn1.Marshal([]asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 8}})
	require.NoError(t, err)
	p.tsa = p.issue(&x509.Certificate{
		Subject: pkix.Name{CommonName: "TSA"}, NotBefore: start, NotAfter: end, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 37}, Critical: true, Value: timestamping}},
	}, p.tsaKey.Public())
	return p
}

// addIntermediate makes an intermediate CA with a P-384 key issue all further certificates.
func (p *pki) addIntermediate() {
	key := newKey(p.t, elliptic.P384())
	intermediate := p.issue(&x509.Certificate{
		Subject: pkix.Name{CommonName: "intermediate"}, NotBefore: p.ca.NotBefore, NotAfter: p.ca.NotAfter, IsCA: true, BasicConstraintsValid: true,
		MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
	}, key.Public())
	p.root = p.ca
	p.ca = intermediate
	p.caKey = key
}

// chain returns the certificate of the issuing CA. If that CA is an intermediate, the root
// certificate follows.
func (p *pki) chain() []*x509.Certificate {
	if p.root == nil {
		return []*x509.Certificate{p.ca}
	}
	return []*x509.Certificate{p.ca, p.root}
}

// issue signs a certificate with the CA's key. If there is no CA certificate yet, the result is
// self-signed, to serve as the root.
func (p *pki) issue(template *x509.Certificate, key crypto.PublicKey) *x509.Certificate {
	serial, err := rand.Int(rand.Reader, big.NewInt(1<<62))
	require.NoError(p.t, err)
	template.SerialNumber = serial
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

// signerTemplate returns a code signing certificate that satisfies cosign and notation.
func signerTemplate(t testing.TB, identity, issuer string, start, end time.Time) *x509.Certificate {
	uri, err := url.Parse(identity)
	require.NoError(t, err)
	encodedIssuer, err := asn1.MarshalWithParams(issuer, "utf8")
	require.NoError(t, err)
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: "release"}, NotBefore: start, NotAfter: end, URIs: []*url.URL{uri},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
		ExtraExtensions: []pkix.Extension{
			{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57264, 1, 1}, Value: []byte(issuer)},
			{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57264, 1, 8}, Value: encodedIssuer},
		},
	}
}

func marshal(t testing.TB, v any) []byte {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return text
}

func publicDER(t testing.TB, key crypto.Signer) []byte {
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	require.NoError(t, err)
	return der
}

func certificatePEM(c *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

func sum(data ...[]byte) []byte {
	s := sha256.Sum256(slices.Concat(data...))
	return s[:]
}

func sign(t testing.TB, key crypto.Signer, message []byte, opts crypto.SignerOpts) []byte {
	h := opts.HashFunc().New()
	_, _ = h.Write(message)
	signature, err := key.Sign(rand.Reader, h.Sum(nil), opts)
	require.NoError(t, err)
	return signature
}

func (p *pki) logID() []byte { return sum(publicDER(p.t, p.logKey)) }

// The simulated transparency log always has three entries, and the signature's entry is the last.
const (
	logIndex = 2
	treeSize = 3
)

// promise returns the transparency log's promise to include an entry with the given body. Sigstore
// calls this promise a signed entry timestamp (SET).
func (p *pki) promise(body []byte, at time.Time) []byte {
	return sign(p.t, p.logKey, marshal(p.t, object{"body": body, "integratedTime": at.Unix(), "logID": hex.EncodeToString(p.logID()), "logIndex": logIndex}), crypto.SHA256)
}

// inclusionProof returns the Merkle proof that the transparency log contains an entry with the
// given body.
func (p *pki) inclusionProof(body []byte) object {
	sibling := sum([]byte("the first two leaves"))
	root := sum([]byte{1}, sibling, sum([]byte{0}, body))
	text := fmt.Sprintf("log.invalid - 1\n%d\n%s\n", treeSize, base64.StdEncoding.EncodeToString(root))
	signature := slices.Concat(p.logID()[:4], sign(p.t, p.logKey, []byte(text), crypto.SHA256))
	return object{
		"logIndex": fmt.Sprint(logIndex), "treeSize": fmt.Sprint(treeSize), "rootHash": root, "hashes": array{sibling},
		"checkpoint": object{"envelope": text + "\n— log.invalid " + base64.StdEncoding.EncodeToString(signature) + "\n"},
	}
}

// trustedRoot returns a Sigstore trusted root in JSON. By default, each of its sections, such as
// "tlogs", is valid from the CA certificate's NotBefore on, and never expires. validityBySection
// overrides that period for individual sections.
func (p *pki) trustedRoot(validityBySection map[string]object) []byte {
	period := func(section string) object {
		if v := validityBySection[section]; v != nil {
			return v
		}
		return object{"start": p.ca.NotBefore}
	}
	authority := func(section string, chain ...*x509.Certificate) array {
		var raw array
		for _, c := range chain {
			raw = append(raw, object{"rawBytes": c.Raw})
		}
		return array{object{"certChain": object{"certificates": raw}, "validFor": period(section)}}
	}
	return marshal(p.t, object{
		"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
		"tlogs": array{object{
			"baseUrl": "https://log.invalid", "hashAlgorithm": "SHA2_256", "logId": object{"keyId": p.logID()},
			"publicKey": object{"rawBytes": publicDER(p.t, p.logKey), "keyDetails": "PKIX_ECDSA_P256_SHA_256", "validFor": period("tlogs")},
		}},
		"certificateAuthorities": authority("certificateAuthorities", p.chain()...),
		"timestampAuthorities":   authority("timestampAuthorities", p.tsa, cmp.Or(p.root, p.ca)),
	})
}
