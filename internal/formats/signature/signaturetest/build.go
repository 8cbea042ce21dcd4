// Package signaturetest generates valid and invalid signatures with their trust material. Unit
// tests check the verdicts of package signature on these cases, and the end-to-end tests check that
// cosign and notation agree.
package signaturetest

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

// Format is the media type of the layer that holds a signature.
type Format string

// These are the signature formats that the test cases cover.
const (
	Legacy   Format = "application/vnd.dev.cosign.simplesigning.v1+json"
	Bundle   Format = "application/vnd.dev.sigstore.bundle.v0.3+json"
	Notation Format = "application/jose+json"
)

// Signed is a signature with the files that a verifier needs.
type Signed struct {
	Content     []byte
	Annotations map[string]string
	// Key, TrustedRoot, CA, and TSA are the paths of the files that a verifier must trust: the
	// public key, the Sigstore trusted root, and the certificates of the CA and of the timestamp
	// authority. Key is "" if the signature has a certificate.
	Key, TrustedRoot, CA, TSA string
	// Logged is true if the signature has a transparency log entry. Timestamped is true if it has
	// an RFC 3161 timestamp.
	Logged, Timestamped bool
	Hash                crypto.Hash // the signature's hash algorithm
}

// recipe describes how to build a signature. Each test case modifies the recipe of a valid
// signature.
type recipe struct {
	t      testing.TB
	now    time.Time
	target v1.Descriptor

	trusted  *pki
	validFor map[string]object // overrides validity periods in the trusted root, by section name
	issuer   *pki              // the CA that issues the signer's certificate

	key         crypto.Signer
	opts        crypto.SignerOpts
	trustedKey  crypto.Signer     // if set, the verifier trusts this key, and the signature has no certificate
	certificate *x509.Certificate // the template for the signer's certificate
	certified   crypto.Signer     // the key that the certificate certifies; nil means the signing key

	// log is the transparency log, and tsa is the timestamp authority. If log is nil, the signature
	// has no log entry. If tsa is nil, it has no timestamp.
	log, tsa        *pki
	signedAt        time.Time
	datesOther      bool // makes the log entry or timestamp refer to an unrelated signature
	logsOtherSigner bool // makes the log entry contain a different certificate than the signature

	predicate   string       // the in-toto predicate type; "" means that of a plain cosign signature
	payloadType string       // the payload's media type; "" means the usual type for the signature format
	headers     object       // additional protected headers for notation
	edit        func(object) // changes the finished bundle or envelope
}

// Sign builds this test case's signature of the manifest target. Every call creates new keys.
func (c Case) Sign(t testing.TB, target v1.Descriptor) Signed {
	now := time.Now().Truncate(time.Second)
	r := &recipe{t: t, now: now, target: target, key: newKey(t, elliptic.P256()), opts: crypto.SHA256, edit: func(object) {}}
	r.trusted = r.newPKI()
	r.issuer, r.certificate = r.trusted, signerTemplate(t, Identity, Issuer, now.Add(-time.Hour), now.Add(24*time.Hour))
	c.change(r)

	dir := t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, content, 0o600))
		return path
	}
	s := Signed{
		TrustedRoot: write("trusted_root.json", r.trusted.trustedRoot(r.validFor)),
		CA:          write("ca.pem", certificatePEM(r.trusted.ca)),
		TSA:         write("tsa.pem", certificatePEM(r.trusted.ca)),
		Logged:      r.log != nil, Timestamped: r.tsa != nil, Hash: r.opts.HashFunc(),
	}
	var certificate *x509.Certificate
	switch {
	case r.trustedKey != nil:
		s.Key = write("release.pub", pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: publicDER(t, r.trustedKey)}))
	case r.certified != nil:
		certificate = r.issuer.issue(r.certificate, r.certified.Public())
	default:
		certificate = r.issuer.issue(r.certificate, r.key.Public())
	}
	switch c.Format {
	case Legacy:
		s.Content, s.Annotations = r.legacy(certificate)
	case Bundle:
		s.Content = r.bundle(certificate)
	case Notation:
		s.Content = r.notation(certificate)
	}
	return s
}

func (r *recipe) newPKI() *pki { return newPKI(r.t, r.now.AddDate(-5, 0, 0), r.now.AddDate(5, 0, 0)) }

// dated returns the signature that the log entry or the timestamp should refer to: the given
// signature, or an unrelated one if r.datesOther is set.
func (r *recipe) dated(signature []byte) []byte {
	if r.datesOther {
		return sign(r.t, r.key, []byte("something else"), r.opts)
	}
	return signature
}

// loggedCertificate returns the certificate to put in the transparency log entry, in PEM. That is
// c, or a different certificate if r.logsOtherSigner is set.
func (r *recipe) loggedCertificate(c *x509.Certificate) []byte {
	if r.logsOtherSigner {
		c = r.issuer.issue(r.certificate, r.key.Public())
	}
	return certificatePEM(c)
}

func hashOf(data []byte) object {
	return object{"algorithm": "sha256", "value": hex.EncodeToString(sum(data))}
}

func (r *recipe) legacy(c *x509.Certificate) (payload []byte, annotations map[string]string) {
	payload = marshal(r.t, object{"critical": object{
		"identity": object{"docker-reference": "app"}, "image": object{"docker-manifest-digest": r.target.Digest}, "type": "cosign container image signature",
	}})
	signature := sign(r.t, r.key, payload, r.opts)
	annotations = map[string]string{"dev.cosignproject.cosign/signature": base64.StdEncoding.EncodeToString(signature)}
	if c != nil {
		annotations["dev.sigstore.cosign/certificate"] = string(certificatePEM(c))
		for _, ca := range r.issuer.chain() {
			annotations["dev.sigstore.cosign/chain"] += string(certificatePEM(ca))
		}
	}
	if r.log != nil {
		body := marshal(r.t, object{"apiVersion": "0.0.1", "kind": "hashedrekord", "spec": object{
			"data": object{"hash": hashOf(payload)}, "signature": object{"content": r.dated(signature), "publicKey": object{"content": r.loggedCertificate(c)}},
		}})
		annotations["dev.sigstore.cosign/bundle"] = string(marshal(r.t, object{
			"SignedEntryTimestamp": r.log.promise(body, r.signedAt),
			"Payload":              object{"body": body, "integratedTime": r.signedAt.Unix(), "logIndex": logIndex, "logID": hex.EncodeToString(r.log.logID())},
		}))
	}
	if r.tsa != nil {
		annotations["dev.sigstore.cosign/rfc3161timestamp"] = string(marshal(r.t, object{"SignedRFC3161Timestamp": r.tsa.timestampResponse(r.dated(signature), r.signedAt)}))
	}
	return payload, annotations
}

func (r *recipe) bundle(c *x509.Certificate) []byte {
	if r.payloadType == "" {
		r.payloadType = "application/vnd.in-toto+json"
	}
	payload := marshal(r.t, object{
		"_type": "https://in-toto.io/Statement/v1", "predicateType": cmp.Or(r.predicate, "https://sigstore.dev/cosign/sign/v1"), "predicate": object{},
		"subject": array{object{"digest": object{"sha256": r.target.Digest.Encoded()}}},
	})
	signature := sign(r.t, r.key, fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(r.payloadType), r.payloadType, len(payload), payload), r.opts)
	envelope := object{"payloadType": r.payloadType, "payload": payload, "signatures": array{object{"sig": signature}}}
	material := object{"publicKey": object{"hint": base64.StdEncoding.EncodeToString(sum(publicDER(r.t, r.key)))}}
	if c != nil {
		material = object{"certificate": object{"rawBytes": c.Raw}}
	}
	if r.log != nil {
		body := marshal(r.t, object{"apiVersion": "0.0.1", "kind": "dsse", "spec": object{
			"envelopeHash": hashOf(marshal(r.t, envelope)), "payloadHash": hashOf(payload),
			"signatures": array{object{"signature": r.dated(signature), "verifier": r.loggedCertificate(c)}},
		}})
		material["tlogEntries"] = array{object{
			"logIndex": fmt.Sprint(logIndex), "logId": object{"keyId": r.log.logID()}, "kindVersion": object{"kind": "dsse", "version": "0.0.1"},
			"integratedTime": fmt.Sprint(r.signedAt.Unix()), "canonicalizedBody": body,
			"inclusionPromise": object{"signedEntryTimestamp": r.log.promise(body, r.signedAt)}, "inclusionProof": r.log.inclusionProof(body),
		}}
	}
	if r.tsa != nil {
		material["timestampVerificationData"] = object{"rfc3161Timestamps": array{object{"signedTimestamp": r.tsa.timestampResponse(r.dated(signature), r.signedAt)}}}
	}
	doc := object{"mediaType": Bundle, "verificationMaterial": material, "dsseEnvelope": envelope}
	r.edit(doc)
	return marshal(r.t, doc)
}

func (r *recipe) notation(c *x509.Certificate) []byte {
	const scheme = "io.cncf.notary.signingScheme"
	header := object{
		"alg": "ES256", "crit": array{scheme}, "cty": "application/vnd.cncf.notary.payload.v1+json",
		scheme: "notary.x509", "io.cncf.notary.signingTime": r.certificate.NotBefore,
	}
	if _, isRSA := r.key.(*rsa.PrivateKey); isRSA {
		header["alg"] = "PS256"
	}
	if r.payloadType != "" {
		header["cty"] = r.payloadType
	}
	maps.Copy(header, r.headers)
	encode := base64.RawURLEncoding.EncodeToString
	protected, payload := encode(marshal(r.t, header)), encode(marshal(r.t, object{"targetArtifact": r.target}))
	message := []byte(protected + "." + payload)
	var signature []byte
	if key, isECDSA := r.key.(*ecdsa.PrivateKey); isECDSA {
		x, y, err := ecdsa.Sign(rand.Reader, key, sum(message))
		require.NoError(r.t, err)
		signature = append(x.FillBytes(make([]byte, 32)), y.FillBytes(make([]byte, 32))...)
	} else {
		signature = sign(r.t, r.key, message, pss)
	}
	unprotected := object{"x5c": array{c.Raw, r.issuer.ca.Raw}}
	if r.tsa != nil {
		unprotected["io.cncf.notary.timestampSignature"] = r.tsa.timestampToken(r.dated(signature), r.signedAt)
	}
	doc := object{"payload": payload, "protected": protected, "signature": encode(signature), "header": unprotected}
	r.edit(doc)
	return marshal(r.t, doc)
}

var pss = &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash, Hash: crypto.SHA256}
