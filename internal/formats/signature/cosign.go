package signature

import (
	"crypto"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"
)

// The layer annotations of cosign's legacy format.
const (
	annotationSignature   = "dev.cosignproject.cosign/signature"
	annotationCertificate = "dev.sigstore.cosign/certificate"
	annotationChain       = "dev.sigstore.cosign/chain"
	annotationLogEntry    = "dev.sigstore.cosign/bundle"
	annotationTimestamp   = "dev.sigstore.cosign/rfc3161timestamp"
)

// Cosign verifies a signature in cosign's legacy format, in which a layer is the payload and its
// annotations hold the signature. It returns nil if the layer is not in that format.
func (s *TrustStore) Cosign(now time.Time, payload []byte, annotations map[string]string) *Signature {
	var doc struct {
		Critical struct {
			Image struct {
				Digest digest.Digest `json:"docker-manifest-digest"`
			} `json:"image"`
		} `json:"critical"`
	}
	signature, err := base64.StdEncoding.DecodeString(annotations[annotationSignature])
	if err != nil || len(signature) == 0 || json.Unmarshal(payload, &doc) != nil || doc.Critical.Image.Digest.Validate() != nil {
		return nil
	}
	result := &Signature{Format: FormatCosign, Images: []digest.Digest{doc.Critical.Image.Digest}}
	if annotations[annotationCertificate] == "" {
		// There is no certificate, so the signature was made with a plain key. Try SHA-384 and
		// SHA-512 besides SHA-256, because cosign's --signature-digest-algorithm allows them in
		// that case.
		return s.verify(now, &evidence{signedBy: func(key crypto.PublicKey) bool {
			return verifySignature(key, payload, signature, crypto.SHA256, crypto.SHA384, crypto.SHA512)
		}}, result)
	}

	var raw []rawBytes
	text := []byte(annotations[annotationCertificate] + "\n" + annotations[annotationChain])
	for block, rest := pem.Decode(text); block != nil && len(raw) <= maxChain; block, rest = pem.Decode(rest) {
		raw = append(raw, rawBytes{block.Bytes})
	}
	chain, err := parseCertificates(raw)
	if err != nil {
		return result.reject(err)
	}
	result.setSigner(chain[0])
	e, err := sigstoreEvidence(chain[0], chain[1:], payload, signature, crypto.SHA256)
	if err != nil {
		return result.reject(err)
	}
	var entry struct {
		SignedEntryTimestamp []byte
		Payload              struct {
			Body                     []byte
			IntegratedTime, LogIndex int64
			LogID                    string
		}
	}
	if json.Unmarshal([]byte(annotations[annotationLogEntry]), &entry) == nil {
		p := &entry.Payload
		logged := &logEntry{body: p.Body, logID: p.LogID, index: p.LogIndex, integratedTime: p.IntegratedTime, promise: entry.SignedEntryTimestamp}
		e.times = append(e.times, logged.timeSource(payload, signature, e.certificate))
	}
	var stamp struct{ SignedRFC3161Timestamp []byte }
	if json.Unmarshal([]byte(annotations[annotationTimestamp]), &stamp) == nil {
		e.times = append(e.times, sigstoreTimestamp(stamp.SignedRFC3161Timestamp, signature))
	}
	return s.verify(now, e, result)
}

// sigstoreEvidence checks that the key of the certificate c made the signature, and returns the
// evidence that is needed to verify c. It is used for both Sigstore bundles and cosign's legacy
// format.
func sigstoreEvidence(c *x509.Certificate, intermediates []*x509.Certificate, message, signature []byte, hashes ...crypto.Hash) (*evidence, error) {
	switch {
	case !verifySignature(c.PublicKey, message, signature, hashes...):
		return nil, errMismatch
	case len(c.URIs) == 0 && len(c.EmailAddresses) == 0:
		return nil, errors.New("the signer's certificate has no URI or email address as its subject alternative name")
	case c.IsCA || c.KeyUsage != 0 && c.KeyUsage&x509.KeyUsageDigitalSignature == 0:
		// The certificate belongs to a CA, or its key usage excludes digital signatures. cosign
		// does not check this, but RFC 5280 does not allow such a key to sign data.
		return nil, errors.New("the signer's certificate is not allowed to sign code")
	}
	return &evidence{certificate: c, chainTo: func(ca *certificateAuthority, at time.Time) []*x509.Certificate {
		chains, err := c.Verify(x509.VerifyOptions{
			Roots: newPool(ca.roots), Intermediates: newPool(ca.intermediates, intermediates),
			CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
		})
		if err != nil {
			return nil
		}
		return chains[0]
	}}, nil
}
