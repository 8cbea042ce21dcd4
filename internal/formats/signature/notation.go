package signature

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	notary "github.com/notaryproject/notation-core-go/signature"
	notarycose "github.com/notaryproject/notation-core-go/signature/cose"
	notaryjws "github.com/notaryproject/notation-core-go/signature/jws"
	"github.com/opencontainers/go-digest"
	"github.com/veraison/go-cose"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
)

const (
	notationPayloadType = "application/vnd.cncf.notary.payload.v1+json"
	// maxEnvelope bounds an envelope in bytes. Real envelopes are smaller than 20 KiB.
	maxEnvelope = 256 << 10
)

// Notation verifies a Notary Project envelope of the media type application/jose+json or
// application/cose. It returns nil if content is not such an envelope.
func (s *TrustStore) Notation(now time.Time, mediaType string, content []byte) *Signature {
	result := &Signature{Format: FormatNotation}
	if len(content) > maxEnvelope {
		return result.reject(fmt.Errorf("the envelope was not read, because it is larger than %d KiB", maxEnvelope>>10))
	}
	raw, isEnvelope := peekCertificates(mediaType, content)
	if !isEnvelope {
		return nil
	}
	chain, err := parseCertificates(raw)
	if err != nil {
		return result.reject(err)
	}
	result.setSigner(chain[0])
	signer, err := result.openEnvelope(mediaType, content)
	if err != nil {
		return result.reject(err)
	}
	chain = signer.CertificateChain
	s.verify(now, &evidence{
		certificate: chain[0],
		times:       []timeSource{notationTimestamp(signer.UnsignedAttributes.TimestampSignature, signer.Signature)},
		chainTo: func(ca *certificateAuthority, _ time.Time) []*x509.Certificate {
			// notation's library has already validated the chain up to its root, so only check that
			// the chain contains a trusted certificate. As in notation, the trusted certificate
			// must be a CA, unless the chain is just one self-signed certificate.
			trusted, err := notary.VerifyAuthenticity(signer, ca.roots)
			if err != nil || !trusted.IsCA && len(chain) > 1 {
				return nil
			}
			return chain
		},
	}, result)
	if expiry := signer.SignedAttributes.Expiry; result.Verified != "" && !expiry.IsZero() && (result.Expires.IsZero() || expiry.Before(result.Expires)) {
		result.Expires, result.Problem = expiry, "the signature expired on "+day(expiry)
	}
	return result
}

// openEnvelope uses notation's library to check the signature, the headers, and the certificate
// requirements. It then records which manifest was signed.
func (s *Signature) openEnvelope(mediaType string, content []byte) (*notary.SignerInfo, error) {
	envelope, err := notary.ParseEnvelope(mediaType, content)
	if err != nil {
		return nil, err
	}
	opened, err := envelope.Verify()
	if _, ok := errors.AsType[*notary.SignatureIntegrityError](err); ok {
		return nil, errMismatch
	}
	if err != nil {
		return nil, err
	}
	attributes := &opened.SignerInfo.SignedAttributes
	if attributes.SigningScheme != notary.SigningSchemeX509 || slices.ContainsFunc(attributes.ExtendedAttributes, func(a notary.Attribute) bool { return a.Critical }) {
		return nil, errors.New("the signature needs a notation plugin or an unsupported signing scheme")
	}
	var payload struct {
		Target struct {
			MediaType string        `json:"mediaType"`
			Digest    digest.Digest `json:"digest"`
			Size      int64         `json:"size"`
		} `json:"targetArtifact"`
	}
	if opened.Payload.ContentType != notationPayloadType || json.Unmarshal(opened.Payload.Content, &payload) != nil || payload.Target.Digest.Validate() != nil {
		return nil, errors.New("the signed payload does not describe an image")
	}
	s.Images = []digest.Digest{payload.Target.Digest}
	s.MediaType = clip.Text(payload.Target.MediaType, maxText)
	s.Size = payload.Target.Size
	return &opened.SignerInfo, nil
}

// peekCertificates returns the unverified chain of an envelope. The caller checks the chain with
// parseCertificates before it gives the envelope to notation's library, because that library
// accepts keys of any size, however slow they are to verify.
func peekCertificates(mediaType string, content []byte) (chain []rawBytes, isEnvelope bool) {
	switch mediaType {
	case notaryjws.MediaTypeEnvelope:
		var jws struct {
			Payload, Protected, Signature string
			Header                        struct {
				Chain [][]byte `json:"x5c"`
			}
		}
		if json.Unmarshal(content, &jws) != nil || jws.Payload == "" || jws.Protected == "" || jws.Signature == "" {
			return nil, false
		}
		for _, der := range jws.Header.Chain {
			chain = append(chain, rawBytes{der})
		}
		return chain, true
	case notarycose.MediaTypeEnvelope:
		var m cose.Sign1Message
		if m.UnmarshalCBOR(content) != nil {
			return nil, false
		}
		list, _ := m.Headers.Unprotected[cose.HeaderLabelX5Chain].([]any)
		for _, c := range list {
			der, _ := c.([]byte)
			chain = append(chain, rawBytes{der})
		}
		return chain, true
	}
	return nil, false
}
