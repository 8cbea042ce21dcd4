package signature

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/veraison/go-cose"
)

// notationPrefix begins the names of the headers of the Notary Project.
const notationPrefix = "io.cncf.notary."

// notationEnvelope is what signatures of the Notary Project have in both of their forms.
type notationEnvelope struct {
	payload  []byte // JSON
	scheme   string
	critical []string // names of headers that a verifier must know
	expiry   time.Time
	chain    []rawKey
	stamp    []byte // of a timestamp authority
	// signature was made with the key for which verifies is true.
	signature []byte
	verifies  func(key any) bool
}

// Notation reads a signature of the Notary Project, in JWS or COSE. It returns nil for
// anything else.
func (s *Store) Notation(now time.Time, content []byte) *Signature {
	e := readCOSE(content)
	if e == nil {
		e = readJWS(content)
	}
	if e == nil {
		return nil
	}
	var payload struct {
		Target struct {
			Digest digest.Digest `json:"digest"`
		} `json:"targetArtifact"`
	}
	found := new(Signature)
	if json.Unmarshal(e.payload, &payload) == nil && payload.Target.Digest.Validate() == nil {
		found.Images = []digest.Digest{payload.Target.Digest}
	}
	p := &proof{signature: e.signature, verifies: e.verifies}
	var err error
	if p.chain, err = parseCertificates(e.chain); err != nil {
		found.Problem = "its certificate cannot be read: " + err.Error()
		return found
	}
	unknown := func(name string) bool {
		return name != notationPrefix+"signingScheme" && name != notationPrefix+"expiry"
	}
	if e.scheme != "notary.x509" || slices.ContainsFunc(e.critical, unknown) {
		found.Identity, _ = identityOf(p.chain[0])
		found.Problem = "it needs a plugin of notation's, or has a form that is not known here"
		return found
	}
	p.addStamp(e.stamp)
	s.judge(now, p, found)
	if found.Verified != "" && !e.expiry.IsZero() && (found.Ends.IsZero() || e.expiry.Before(found.Ends)) {
		found.Ends, found.Problem = e.expiry, "the signer let it end on "+day(e.expiry)
	}
	return found
}

// readJWS reads a signature in JSON; nil for anything else.
func readJWS(content []byte) *notationEnvelope {
	var jws struct {
		Payload   string `json:"payload"`
		Protected string `json:"protected"`
		Signature string `json:"signature"`
		Header    struct {
			Chain [][]byte `json:"x5c"`
			Stamp []byte   `json:"io.cncf.notary.timestampSignature"`
		} `json:"header"`
	}
	_ = json.Unmarshal(content, &jws) // other content leaves it empty
	signature, err := base64.RawURLEncoding.DecodeString(jws.Signature)
	if jws.Payload == "" || jws.Protected == "" || len(signature) == 0 || err != nil {
		return nil
	}
	var header struct {
		Algorithm string    `json:"alg"`
		Critical  []string  `json:"crit"`
		Scheme    string    `json:"io.cncf.notary.signingScheme"`
		Expiry    time.Time `json:"io.cncf.notary.expiry"`
	}
	payload, _ := base64.RawURLEncoding.DecodeString(jws.Payload) // otherwise it names no image
	e := &notationEnvelope{payload: payload, stamp: jws.Header.Stamp, signature: signature, verifies: func(key any) bool {
		verifier, err := cose.NewVerifier(algorithms[header.Algorithm], key)
		return err == nil && verifier.Verify([]byte(jws.Protected+"."+jws.Payload), signature) == nil
	}}
	if text, err := base64.RawURLEncoding.DecodeString(jws.Protected); err == nil && json.Unmarshal(text, &header) == nil {
		e.scheme, e.critical, e.expiry = header.Scheme, header.Critical, header.Expiry
	}
	for _, der := range jws.Header.Chain {
		e.chain = append(e.chain, rawKey{der})
	}
	return e
}

// algorithms are those that the Notary Project allows, by their names in a JWS. COSE has
// the same ones.
var algorithms = map[string]cose.Algorithm{
	"PS256": cose.AlgorithmPS256, "PS384": cose.AlgorithmPS384, "PS512": cose.AlgorithmPS512,
	"ES256": cose.AlgorithmES256, "ES384": cose.AlgorithmES384, "ES512": cose.AlgorithmES512,
}

// readCOSE reads a signature in CBOR; nil for anything else.
func readCOSE(content []byte) *notationEnvelope {
	var m cose.Sign1Message
	if m.UnmarshalCBOR(content) != nil {
		return nil
	}
	protected, others := m.Headers.Protected, m.Headers.Unprotected
	e := &notationEnvelope{payload: m.Payload, signature: m.Signature, verifies: func(key any) bool {
		algorithm, _ := protected.Algorithm() // 0 is none
		verifier, err := cose.NewVerifier(algorithm, key)
		return err == nil && m.Verify(nil, verifier) == nil
	}}
	e.scheme, _ = protected[notationPrefix+"signingScheme"].(string)
	e.expiry, _ = protected[notationPrefix+"expiry"].(time.Time)
	e.stamp, _ = others[notationPrefix+"timestampSignature"].([]byte)
	critical, _ := protected[cose.HeaderLabelCritical].([]any)
	for _, name := range critical {
		e.critical = append(e.critical, fmt.Sprint(name))
	}
	chain, _ := others[cose.HeaderLabelX5Chain].([]any)
	for _, c := range chain {
		der, _ := c.([]byte)
		e.chain = append(e.chain, rawKey{der})
	}
	return e
}
