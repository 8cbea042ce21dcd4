package signature

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

var image = digest.FromString("an image")

func sign(t testing.TB, key *ecdsa.PrivateKey, message []byte) []byte {
	t.Helper()
	sum := sha256.Sum256(message)
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	require.NoError(t, err)
	return signature
}

// object is JSON.
type object = map[string]any

func encode(t testing.TB, v any) []byte {
	t.Helper()
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return text
}

// signedBundle returns what cosign 3 attaches, to be changed by a test.
func signedBundle(t testing.TB, key *ecdsa.PrivateKey, material object) (doc object, signature []byte) {
	payload := encode(t, object{"subject": []any{object{"digest": object{"sha256": image.Encoded()}}}, "predicateType": plainStatement})
	const kind = "application/vnd.in-toto+json"
	signature = sign(t, key, fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(kind), kind, len(payload), payload))
	return object{"verificationMaterial": material, "dsseEnvelope": object{"payloadType": kind, "payload": payload, "signatures": []any{object{"sig": signature}}}}, signature
}

// entry returns an entry of the log for a signature.
func (p *pki) entry(signature []byte, at time.Time) object {
	body := encode(p.t, object{"kind": "hashedrekord", "spec": object{"signature": object{"content": signature}}})
	der, err := x509.MarshalPKIXPublicKey(p.logKey.Public())
	require.NoError(p.t, err)
	id := sha256.Sum256(der)
	said := fmt.Sprintf(`{"body":"%s","integratedTime":%d,"logID":"%s","logIndex":7}`, base64.StdEncoding.EncodeToString(body), at.Unix(), hex.EncodeToString(id[:]))
	return object{
		"logIndex": "7", "integratedTime": fmt.Sprint(at.Unix()), "logId": object{"keyId": id[:]}, "canonicalizedBody": body,
		"inclusionPromise": object{"signedEntryTimestamp": sign(p.t, p.logKey, []byte(said))},
	}
}

func TestKey(t *testing.T) {
	key := newKey(t)
	right, wrong := newStore(t, Source{File: keyFile(t, key)}), newStore(t, Source{File: keyFile(t, newKey(t))})
	payload := fmt.Appendf(nil, `{"critical":{"image":{"docker-manifest-digest":%q},"type":"cosign container image signature"}}`, image)
	annotations := map[string]string{annotationSignature: base64.StdEncoding.EncodeToString(sign(t, key, payload))}
	content, _ := signedBundle(t, key, object{"publicKey": object{"hint": "x"}})
	for name, read := range map[string]func(*Store) *Signature{
		"a bundle":     func(s *Store) *Signature { return s.Bundle(time.Now(), encode(t, content)) },
		"the old form": func(s *Store) *Signature { return s.Cosign(time.Now(), payload, annotations) },
	} {
		require.Equal(t, &Signature{Images: []digest.Digest{image}, Verified: "release.pub"}, read(right), name)
		require.Equal(t, &Signature{Images: []digest.Digest{image}, Problem: errNoAuthority.Error()}, read(wrong), name)
		require.Equal(t, &Signature{Images: []digest.Digest{image}, Problem: "no keys are configured"}, read(nil), name)
	}
	changed := []byte(strings.Replace(string(payload), image.Encoded(), digest.FromString("another").Encoded(), 1))
	require.Empty(t, right.Cosign(time.Now(), changed, annotations).Verified)
}

// Certificates of Sigstore's last ten minutes. Afterwards they count only with the word
// of a log or a timestamp authority that the signature is older.
func TestCertificate(t *testing.T) {
	p := newPKI(t)
	now := time.Now()
	source := Source{File: p.trustedRoot(), Issuer: issuer, Identities: []string{"https://git.example.com/shop/**"}}
	s := newStore(t, source)
	key := newKey(t)
	long := now.AddDate(-1, 0, 0)
	fresh, old := rawKey{p.signer(key.Public(), now.Add(-time.Minute)).Raw}, rawKey{p.signer(key.Public(), long).Raw}

	content, signature := signedBundle(t, key, object{"certificate": fresh})
	got := s.Bundle(now, encode(t, content))
	require.Equal(t, "trusted_root.json", got.Verified)
	require.Equal(t, []string{robot, issuer}, []string{got.Identity, got.Issuer})
	require.Equal(t, "trusted_root.json", got.Check(now).Verified)
	require.Empty(t, got.Check(now).Problem)
	require.Empty(t, got.Check(now.Add(time.Hour)).Verified)
	require.Contains(t, got.Check(now.Add(time.Hour)).Problem, "no trusted timestamp says that the signature is older")

	other := newPKI(t)
	stamps := func(token []byte) object {
		return object{"certificate": old, "timestampVerificationData": object{"rfc3161Timestamps": []any{object{"signedTimestamp": token}}}}
	}
	logged := func(entry object) object { return object{"certificate": old, "tlogEntries": []any{entry}} }
	in := long.Add(time.Minute)
	for name, test := range map[string]struct {
		material object
		problem  string
	}{
		"nothing":                        {object{"certificate": old}, "no trusted timestamp"},
		"the log":                        {logged(p.entry(signature, in)), ""},
		"the log, of another signature":  {logged(p.entry([]byte("another"), in)), "no trusted timestamp"},
		"the log, later":                 {logged(p.entry(signature, now)), "not valid when"},
		"another log":                    {logged(other.entry(signature, in)), "no trusted timestamp"},
		"a timestamp":                    {stamps(p.stamp(signature, in)), ""},
		"a timestamp of something else":  {stamps(p.stamp([]byte("another"), in)), "no trusted timestamp"},
		"a later timestamp":              {stamps(p.stamp(signature, now)), "not valid when"},
		"a timestamp of somebody else's": {stamps(other.stamp(signature, in)), "no trusted timestamp"},
		"junk":                           {stamps([]byte("junk")), "no trusted timestamp"},
	} {
		content["verificationMaterial"] = test.material
		got := s.Bundle(now, encode(t, content))
		if test.problem == "" {
			require.Equal(t, "trusted_root.json", got.Verified, name+": "+got.Problem)
			require.Zero(t, got.Ends, name)
			continue
		}
		require.Empty(t, got.Verified, name)
		require.Contains(t, got.Problem, test.problem, name)
	}

	content["verificationMaterial"] = object{"certificate": rawKey{other.signer(key.Public(), now.Add(-time.Minute)).Raw}}
	require.Equal(t, errNoAuthority.Error(), s.Bundle(now, encode(t, content)).Problem)
	content["verificationMaterial"] = object{"certificate": rawKey{p.signer(newKey(t).Public(), now.Add(-time.Minute)).Raw}}
	require.Equal(t, "it does not match its certificate", s.Bundle(now, encode(t, content)).Problem)
	content["verificationMaterial"] = object{"certificate": fresh}
	source.Identities = []string{"https://git.example.com/other/**"}
	require.Contains(t, newStore(t, source).Bundle(now, encode(t, content)).Problem, "not among the identities")
	source.Issuer = "https://other.example.com"
	require.Contains(t, newStore(t, source).Bundle(now, encode(t, content)).Problem, "must log in at https://other.example.com")
}

// Before it had bundles, cosign put all of that into annotations.
func TestOldCertificate(t *testing.T) {
	p, key := newPKI(t), newKey(t)
	long := time.Now().AddDate(-1, 0, 0)
	s := newStore(t, Source{File: p.trustedRoot(), Issuer: issuer, Identities: []string{"**"}})
	payload := fmt.Appendf(nil, `{"critical":{"image":{"docker-manifest-digest":%q}}}`, image)
	signature := sign(t, key, payload)
	e := p.entry(signature, long.Add(time.Minute))
	entry := encode(t, object{"SignedEntryTimestamp": e["inclusionPromise"].(object)["signedEntryTimestamp"], "Payload": object{
		"body": e["canonicalizedBody"], "integratedTime": long.Add(time.Minute).Unix(), "logIndex": 7, "logID": hex.EncodeToString(e["logId"].(object)["keyId"].([]byte)),
	}})
	annotations := map[string]string{
		annotationSignature:   base64.StdEncoding.EncodeToString(signature),
		annotationCertificate: string(pemOf("CERTIFICATE", p.signer(key.Public(), long).Raw)),
		annotationChain:       string(pemOf("CERTIFICATE", p.ca.Raw)),
	}
	require.Contains(t, s.Cosign(time.Now(), payload, annotations).Problem, "no trusted timestamp")
	annotations[annotationLog] = string(entry)
	require.Equal(t, "trusted_root.json", s.Cosign(time.Now(), payload, annotations).Verified)
	delete(annotations, annotationLog)
	annotations[annotationStamp] = string(encode(t, object{"SignedRFC3161Timestamp": p.stamp(signature, long.Add(time.Minute))}))
	require.Equal(t, "trusted_root.json", s.Cosign(time.Now(), payload, annotations).Verified)
}

// notation returns a signature of the Notary Project, and what was signed.
func notation(t testing.TB, key crypto.Signer, certificate *x509.Certificate, headers object) (doc object, signature []byte) {
	part := func(v any) string { return base64.RawURLEncoding.EncodeToString(encode(t, v)) }
	header := object{"alg": "PS256", "crit": []string{notationPrefix + "signingScheme"}, notationPrefix + "signingScheme": "notary.x509"}
	for name, value := range headers {
		header[name] = value
	}
	payload, protected := part(object{"targetArtifact": object{"digest": image}}), part(header)
	sum := sha256.Sum256([]byte(protected + "." + payload))
	var err error
	switch k := key.(type) {
	case *rsa.PrivateKey:
		signature, err = rsa.SignPSS(rand.Reader, k, crypto.SHA256, sum[:], &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash})
	case *ecdsa.PrivateKey:
		var r, s *big.Int
		r, s, err = ecdsa.Sign(rand.Reader, k, sum[:])
		signature = append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)
	}
	require.NoError(t, err)
	return object{"payload": payload, "protected": protected, "signature": base64.RawURLEncoding.EncodeToString(signature), "header": object{"x5c": [][]byte{certificate.Raw}}}, signature
}

func TestNotation(t *testing.T) {
	p, now := newPKI(t), time.Now()
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	ecKey := newKey(t)
	certificate := func(key crypto.PublicKey, until time.Time) *x509.Certificate {
		return p.certificate(&x509.Certificate{
			Subject: pkix.Name{CommonName: "release", Organization: []string{"Example"}}, NotBefore: now.AddDate(-1, 0, 0), NotAfter: until,
			KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
		}, key)
	}
	ca := write(t, "company.pem", pemOf("CERTIFICATE", p.ca.Raw))
	s := newStore(t, Source{File: ca})
	good, end := certificate(rsaKey.Public(), now.AddDate(1, 0, 0)), now.AddDate(0, 0, -7)
	doc, _ := notation(t, rsaKey, good, nil)
	got := s.Notation(now, encode(t, doc))
	require.Equal(t, "company.pem", got.Verified, got.Problem)
	require.Equal(t, "CN=release,O=Example", got.Identity)
	require.Equal(t, []digest.Digest{image}, got.Images)
	require.Empty(t, newStore(t, Source{File: write(t, "x", pemOf("CERTIFICATE", newPKI(t).ca.Raw))}).Notation(now, encode(t, doc)).Verified)

	doc, _ = notation(t, ecKey, certificate(ecKey.Public(), now.AddDate(1, 0, 0)), object{"alg": "ES256"})
	require.Equal(t, "company.pem", s.Notation(now, encode(t, doc)).Verified)
	doc["payload"] = base64.RawURLEncoding.EncodeToString(encode(t, object{"targetArtifact": object{"digest": digest.FromString("another")}}))
	require.Equal(t, "it does not match its certificate", s.Notation(now, encode(t, doc)).Problem)

	doc, _ = notation(t, rsaKey, good, object{notationPrefix + "expiry": now.Add(time.Hour)})
	got = s.Notation(now, encode(t, doc))
	require.NotEmpty(t, got.Check(now).Verified)
	require.Contains(t, got.Check(now.Add(2*time.Hour)).Problem, "the signer let it end on")
	doc, _ = notation(t, rsaKey, good, object{"crit": []string{notationPrefix + "verificationPlugin"}})
	require.Contains(t, s.Notation(now, encode(t, doc)).Problem, "plugin")

	doc, signature := notation(t, rsaKey, certificate(rsaKey.Public(), end), nil)
	require.Contains(t, s.Notation(now, encode(t, doc)).Problem, "the certificate ended on "+day(end))
	doc["header"].(object)[notationPrefix+"timestampSignature"] = p.stamp(signature, end.AddDate(0, 0, -1))
	require.Contains(t, s.Notation(now, encode(t, doc)).Problem, "no trusted timestamp")
	s = newStore(t, Source{File: ca, Timestamps: write(t, "tsa.pem", append(pemOf("CERTIFICATE", p.ca.Raw), pemOf("CERTIFICATE", p.stamper.Raw)...))})
	require.Equal(t, "company.pem", s.Notation(now, encode(t, doc)).Verified)
}

// signed is the image of the signatures in testdata, whose README.md says who wrote them.
const signed = digest.Digest("sha256:4f54d31c0323a953996281cce466d9b03785bc4f78b2cd8d592cb554a5ba8a9f")

func TestCosignFiles(t *testing.T) {
	file := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join("testdata", name))
		require.NoError(t, err)
		return content
	}
	annotations := map[string]string{annotationSignature: string(file("cosign.signature"))}
	for source, verified := range map[string]string{"testdata/cosign.pub": "cosign.pub", keyFile(t, newKey(t)): ""} {
		s := newStore(t, Source{File: source})
		for _, got := range []*Signature{s.Bundle(time.Now(), file("cosign.bundle")), s.Cosign(time.Now(), file("cosign.payload"), annotations)} {
			require.Equal(t, verified, got.Verified, got.Problem)
			require.Equal(t, []digest.Digest{signed}, got.Images)
			require.Empty(t, got.Statement)
		}
	}
}

func TestNotationFiles(t *testing.T) {
	now := time.Date(2026, 12, 22, 7, 30, 0, 0, time.UTC)
	s, other := newStore(t, Source{File: "testdata/notation.crt"}), newStore(t, Source{File: keyFile(t, newKey(t))})
	for name, who := range map[string]string{"ecdsa.cose": "ec-release", "expiry.cose": "ec-release", "rsa.cose": "release", "rsa.jws": "release"} {
		content, err := os.ReadFile(filepath.Join("testdata", name))
		require.NoError(t, err)
		got := s.Notation(now, content)
		require.Equal(t, "notation.crt", got.Verified, "%s: %s", name, got.Problem)
		require.Equal(t, []digest.Digest{signed}, got.Images)
		require.Equal(t, "CN="+who+",O=Notary,L=Seattle,ST=WA,C=US", got.Identity)
		require.Equal(t, name == "expiry.cose", got.Check(now.Add(time.Hour)).Verified == "", name)
		require.Empty(t, got.Check(now.AddDate(0, 0, 2)).Verified, name)
		require.Equal(t, errNoAuthority.Error(), other.Notation(now, content).Problem)

		changed := bytes.Replace(content, []byte(signed.Encoded()), []byte(image.Encoded()), 1)
		if name != "rsa.jws" { // where it is in base64
			require.Equal(t, []digest.Digest{image}, s.Notation(now, changed).Images)
			require.Equal(t, "it does not match its certificate", s.Notation(now, changed).Problem)
		}
	}
}

// Nothing that only looks like a signature is verified, and nothing takes long.
func TestJunk(t *testing.T) {
	s := newStore(t, Source{File: keyFile(t, newKey(t))})
	for _, junk := range []string{"", "{}", "[]", "\x00", `{"dsseEnvelope":{"signatures":[]}}`, `{"messageSignature":{"signature":""}}`, `{"payload":"e30"}`, `{"verificationMaterial":7}`} {
		require.Nil(t, s.Bundle(time.Now(), []byte(junk)), junk)
		require.Nil(t, s.Notation(time.Now(), []byte(junk)), junk)
		require.Nil(t, s.Cosign(time.Now(), []byte(junk), map[string]string{annotationSignature: "MEUC"}), junk)
	}
	long := &rsa.PublicKey{N: new(big.Int).SetBit(big.NewInt(1), 1_000_000, 1), E: 65537}
	require.False(t, verifies(long, []byte("x"), make([]byte, 125_001)))
}

func FuzzSignatures(f *testing.F) {
	t := testing.TB(f)
	p, key := newPKI(t), newKey(t)
	now := time.Now()
	doc, signature := signedBundle(t, key, object{"certificate": rawKey{p.signer(key.Public(), now).Raw}})
	doc["verificationMaterial"].(object)["tlogEntries"] = []any{p.entry(signature, now)}
	doc["verificationMaterial"].(object)["timestampVerificationData"] = object{"rfc3161Timestamps": []any{object{"signedTimestamp": p.stamp(signature, now)}}}
	f.Add(encode(t, doc))
	signed, _ := notation(t, key, p.signer(key.Public(), now), object{"alg": "ES256"})
	f.Add(encode(t, signed))
	inCOSE, err := os.ReadFile("testdata/ecdsa.cose")
	require.NoError(t, err)
	f.Add(inCOSE)
	s := &Store{authorities: []*authority{{name: "another", keys: []crypto.PublicKey{newKey(t).Public()}, roots: x509.NewCertPool()}}}
	f.Fuzz(func(t *testing.T, content []byte) {
		for _, got := range []*Signature{s.Bundle(now, content), s.Notation(now, content), s.Cosign(now, content, map[string]string{annotationSignature: "MEUC", annotationCertificate: string(content)})} {
			if got != nil {
				require.Empty(t, got.Verified)
				require.NotEmpty(t, got.Problem)
			}
		}
	})
}
