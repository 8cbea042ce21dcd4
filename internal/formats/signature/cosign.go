package signature

import (
	"crypto"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// plainStatement is the type of a statement of cosign's that is a signature.
const plainStatement = "https://sigstore.dev/cosign/sign/v1"

// The annotations of a signature from before cosign had bundles.
const (
	annotationSignature   = "dev.cosignproject.cosign/signature"
	annotationCertificate = "dev.sigstore.cosign/certificate"
	annotationChain       = "dev.sigstore.cosign/chain"
	annotationLog         = "dev.sigstore.cosign/bundle"
	annotationStamp       = "dev.sigstore.cosign/rfc3161timestamp"
)

// Cosign reads a signature from before cosign had bundles: a payload, signed in the
// annotations of its layer. It returns nil for anything else.
func (s *Store) Cosign(now time.Time, payload []byte, annotations map[string]string) *Signature {
	var doc struct {
		Critical struct {
			Image struct {
				Digest digest.Digest `json:"docker-manifest-digest"`
			} `json:"image"`
		} `json:"critical"`
	}
	_ = json.Unmarshal(payload, &doc) // what is no JSON names no image
	signature, err := base64.StdEncoding.DecodeString(annotations[annotationSignature])
	if err != nil || len(signature) == 0 || doc.Critical.Image.Digest.Validate() != nil {
		return nil
	}
	found := &Signature{Images: []digest.Digest{doc.Critical.Image.Digest}}
	p := &proof{signature: signature, verifies: func(key any) bool { return verifies(key, payload, signature) }}
	if text := annotations[annotationCertificate]; text != "" {
		var chain []rawKey
		for block, rest := pem.Decode([]byte(text + "\n" + annotations[annotationChain])); block != nil && len(chain) <= maxChain; block, rest = pem.Decode(rest) {
			chain = append(chain, rawKey{block.Bytes})
		}
		if p.chain, err = parseCertificates(chain); err != nil {
			found.Problem = "its certificate cannot be read: " + err.Error()
			return found
		}
	}
	var entry struct {
		Promise []byte `json:"SignedEntryTimestamp"`
		Payload struct {
			Body  []byte `json:"body"`
			Time  int64  `json:"integratedTime"`
			Index int64  `json:"logIndex"`
			Log   string `json:"logID"`
		}
	}
	if json.Unmarshal([]byte(annotations[annotationLog]), &entry) == nil {
		id, _ := hex.DecodeString(entry.Payload.Log)
		p.addLogEntry(&logEntry{entry.Payload.Body, id, entry.Payload.Index, entry.Payload.Time, entry.Promise})
	}
	var stamp struct{ SignedRFC3161Timestamp []byte }
	if json.Unmarshal([]byte(annotations[annotationStamp]), &stamp) == nil {
		p.addStamp(stamp.SignedRFC3161Timestamp)
	}
	s.judge(now, p, found)
	return found
}

// bundle is a Sigstore bundle in JSON, of any version so far.
type bundle struct {
	Material struct {
		Certificate *rawKey `json:"certificate"`
		Chain       struct {
			Certificates []rawKey `json:"certificates"`
		} `json:"x509CertificateChain"`
		Logs []struct {
			Index json.Number `json:"logIndex"`
			Time  json.Number `json:"integratedTime"`
			Log   struct {
				ID []byte `json:"keyId"`
			} `json:"logId"`
			Promise struct {
				Signature []byte `json:"signedEntryTimestamp"`
			} `json:"inclusionPromise"`
			Body []byte `json:"canonicalizedBody"`
		} `json:"tlogEntries"`
		Stamps struct {
			List []struct {
				Stamp []byte `json:"signedTimestamp"`
			} `json:"rfc3161Timestamps"`
		} `json:"timestampVerificationData"`
	} `json:"verificationMaterial"`
	Message *struct {
		Digest struct {
			Algorithm string `json:"algorithm"`
			Digest    []byte `json:"digest"`
		} `json:"messageDigest"`
		Signature []byte `json:"signature"`
	} `json:"messageSignature"`
	Envelope struct {
		Payload     []byte `json:"payload"`
		PayloadType string `json:"payloadType"`
		Signatures  []struct {
			Signature []byte `json:"sig"`
		} `json:"signatures"`
	} `json:"dsseEnvelope"`
}

// Bundle reads a signature in a Sigstore bundle, as of cosign 3. It returns nil for
// anything else.
func (s *Store) Bundle(now time.Time, content []byte) *Signature {
	var b bundle
	_ = json.Unmarshal(content, &b) // what is no JSON has none of it
	found := new(Signature)
	var p *proof
	switch e := &b.Envelope; {
	case b.Message != nil && len(b.Message.Signature) > 0:
		m := b.Message
		if m.Digest.Algorithm == "SHA2_256" {
			found.Images = []digest.Digest{digest.NewDigestFromEncoded(digest.SHA256, hex.EncodeToString(m.Digest.Digest))}
		}
		p = &proof{signature: m.Signature, verifies: func(key any) bool {
			return len(m.Digest.Digest) == crypto.SHA256.Size() && verifiesHash(key, crypto.SHA256, m.Digest.Digest, m.Signature)
		}}
	case len(e.Signatures) > 0 && len(e.Signatures[0].Signature) > 0:
		var known bool
		if found.Images, found.Statement, known = readStatement(e.Payload); !known {
			return nil
		}
		signature := e.Signatures[0].Signature
		said := fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(e.PayloadType), e.PayloadType, len(e.Payload), e.Payload)
		p = &proof{signature: signature, verifies: func(key any) bool { return verifies(key, said, signature) }}
	}
	if p == nil {
		return nil
	}
	chain := b.Material.Chain.Certificates
	if b.Material.Certificate != nil {
		chain = []rawKey{*b.Material.Certificate}
	}
	if len(chain) > 0 {
		var err error
		if p.chain, err = parseCertificates(chain); err != nil {
			found.Problem = "its certificate cannot be read: " + err.Error()
			return found
		}
	}
	for _, l := range b.Material.Logs {
		index, _ := l.Index.Int64()
		at, _ := l.Time.Int64()
		p.addLogEntry(&logEntry{l.Body, l.Log.ID, index, at, l.Promise.Signature})
	}
	for _, t := range b.Material.Stamps.List {
		p.addStamp(t.Stamp)
	}
	s.judge(now, p, found)
	return found
}

// maxSubjects bounds the images of a statement.
const maxSubjects = 100

// readStatement returns what an in-toto statement is about, and its type, unless that
// only says that it is a signature. known is false for anything else.
func readStatement(payload []byte) (images []digest.Digest, kind string, known bool) {
	var statement struct {
		Subject []struct {
			Digest map[string]string `json:"digest"`
		} `json:"subject"`
		PredicateType string `json:"predicateType"`
	}
	_ = json.Unmarshal(payload, &statement)
	for _, subject := range statement.Subject[:min(len(statement.Subject), maxSubjects)] {
		for algorithm, sum := range subject.Digest {
			if d := digest.NewDigestFromEncoded(digest.Algorithm(algorithm), strings.ToLower(sum)); d.Validate() == nil {
				images = append(images, d)
			}
		}
	}
	if statement.PredicateType == plainStatement {
		return images, "", true
	}
	return images, statement.PredicateType, statement.PredicateType != ""
}
