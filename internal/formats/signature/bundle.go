package signature

import (
	"bytes"
	"crypto"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
)

const (
	// PlainPredicate is the in-toto predicate type with which cosign marks a plain image signature,
	// as opposed to an attestation.
	PlainPredicate    = "https://sigstore.dev/cosign/sign/v1"
	inTotoPayloadType = "application/vnd.in-toto+json"
	// maxEntries limits the number of JSON values in each of three documents: a bundle, the body of
	// a log entry, and the list of subjects in an in-toto statement. The statement's predicate has
	// no such limit.
	maxEntries = 4000
)

// bundleVersions maps the supported media types to their minor version.
var bundleVersions = map[string]int{
	"application/vnd.dev.sigstore.bundle+json;version=0.1": 1,
	"application/vnd.dev.sigstore.bundle+json;version=0.2": 2,
	"application/vnd.dev.sigstore.bundle+json;version=0.3": 3,
	"application/vnd.dev.sigstore.bundle.v0.3+json":        3,
}

// protoInt is an int64 in the JSON encoding of Protocol Buffers, which may quote it.
type protoInt int64

func (n *protoInt) UnmarshalJSON(text []byte) error {
	value, err := strconv.ParseInt(string(bytes.Trim(text, `"`)), 10, 64)
	*n = protoInt(value)
	return err
}

// bundle is a Sigstore bundle.
type bundle struct {
	MediaType string `json:"mediaType"`
	Material  struct {
		PublicKey   *struct{} `json:"publicKey"`
		Certificate *rawBytes `json:"certificate"`
		Chain       *struct {
			Certificates []rawBytes `json:"certificates"`
		} `json:"x509CertificateChain"`
		LogEntries []bundleLogEntry `json:"tlogEntries"`
		Timestamps struct {
			List []struct {
				DER []byte `json:"signedTimestamp"`
			} `json:"rfc3161Timestamps"`
		} `json:"timestampVerificationData"`
	} `json:"verificationMaterial"`
	Message struct {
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

type bundleLogEntry struct {
	Index          protoInt `json:"logIndex"`
	IntegratedTime protoInt `json:"integratedTime"`
	Log            struct {
		ID []byte `json:"keyId"`
	} `json:"logId"`
	Promise struct {
		Signature []byte `json:"signedEntryTimestamp"`
	} `json:"inclusionPromise"`
	Proof *inclusionProof `json:"inclusionProof"`
	Body  []byte          `json:"canonicalizedBody"`
}

// Bundle verifies a Sigstore bundle, which is the default format of cosign 3. It returns nil if
// content is not a bundle with a signature.
func (s *TrustStore) Bundle(now time.Time, content []byte) *Signature {
	var b bundle
	result := &Signature{Format: FormatBundle}
	err := jsonlimit.Unmarshal(content, &b, maxEntries)
	envelope := &b.Envelope
	switch {
	case errors.Is(err, jsonlimit.ErrTooManyValues):
		return result.reject(fmt.Errorf("the bundle was not read: %w", err))
	case len(b.Message.Signature) > 0:
		return result.reject(errors.New("the bundle holds a blob signature, which cosign does not accept for an image"))
	case len(envelope.Signatures) == 0 || len(envelope.Signatures[0].Signature) == 0:
		return nil
	}
	if !result.readStatement(envelope.Payload) {
		return nil
	}
	if err == nil {
		err = b.validate()
	}
	if err != nil {
		return result.reject(fmt.Errorf("the bundle is invalid: %w", err))
	}

	signature := envelope.Signatures[0].Signature
	message := fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(envelope.PayloadType), envelope.PayloadType, len(envelope.Payload), envelope.Payload)
	var raw []rawBytes
	switch m := &b.Material; {
	case m.Certificate != nil:
		raw = []rawBytes{*m.Certificate}
	case m.Chain != nil:
		raw = m.Chain.Certificates
	default:
		return s.verify(now, &evidence{signedBy: func(key crypto.PublicKey) bool { return verifySignature(key, message, signature) }}, result)
	}
	chain, err := parseCertificates(raw)
	if err != nil {
		return result.reject(err)
	}
	result.setSigner(chain[0])
	// As in cosign, intermediate certificates come only from the trust store.
	e, err := sigstoreEvidence(chain[0], nil, message, signature)
	if err != nil {
		return result.reject(err)
	}
	for _, l := range b.Material.LogEntries {
		entry := &logEntry{l.Body, hex.EncodeToString(l.Log.ID), int64(l.Index), int64(l.IntegratedTime), l.Promise.Signature, l.Proof}
		e.times = append(e.times, entry.timeSource(envelope.Payload, signature, e.certificate))
	}
	for _, t := range b.Material.Timestamps.List {
		e.times = append(e.times, sigstoreTimestamp(t.DER, signature))
	}
	return s.verify(now, e, result)
}

// validate checks the structural rules of the bundle specification. The caller prints its errors
// after the prefix "the bundle is invalid: ".
func (b *bundle) validate() error {
	m := &b.Material
	hasProof := func(e bundleLogEntry) bool { return e.Proof != nil }
	switch version := bundleVersions[b.MediaType]; {
	case version == 0:
		return fmt.Errorf("its media type %q is unknown", b.MediaType)
	case len(b.Envelope.Signatures) != 1:
		return errors.New("its envelope must have exactly one signature")
	case b.Envelope.PayloadType != inTotoPayloadType:
		return errors.New("its payload is not an in-toto statement")
	case m.PublicKey == nil && m.Certificate == nil && m.Chain == nil:
		return errors.New("it names no key or certificate")
	case m.PublicKey != nil && (m.Certificate != nil || m.Chain != nil), m.Certificate != nil && m.Chain != nil:
		return errors.New("it names more than one key or certificate")
	case version >= 3 && m.Chain != nil:
		return errors.New("version 0.3 does not allow a certificate chain")
	case len(m.LogEntries) > maxTimeSources || len(m.Timestamps.List) > maxTimeSources:
		return fmt.Errorf("it has more than %d log entries or timestamps", maxTimeSources)
	case version >= 2 && len(m.LogEntries) > 0 && !slices.ContainsFunc(m.LogEntries, hasProof):
		return errors.New("its log entry has no inclusion proof")
	}
	return nil
}

// readStatement records the subjects and the predicate type of an in-toto statement. It returns
// false if payload is not a statement.
func (s *Signature) readStatement(payload []byte) bool {
	// Parse the subjects in a second step, so that the limit maxEntries applies only to them. The
	// limit must not apply to the predicate, which may be a large SBOM.
	var statement struct {
		Subject       json.RawMessage `json:"subject"`
		PredicateType string          `json:"predicateType"`
	}
	if json.Unmarshal(payload, &statement) != nil || statement.PredicateType == "" {
		return false
	}
	if statement.PredicateType != PlainPredicate {
		s.Statement = clip.Text(statement.PredicateType, maxText)
	}
	var subjects []struct {
		Digest map[digest.Algorithm]string `json:"digest"`
	}
	if jsonlimit.Unmarshal(statement.Subject, &subjects, maxEntries) != nil {
		return true // The payload is a statement, but no image can be read from its subjects.
	}
	for _, subject := range subjects {
		for algorithm, sum := range subject.Digest {
			if d := digest.NewDigestFromEncoded(algorithm, strings.ToLower(sum)); d.Validate() == nil {
				s.Images = append(s.Images, d)
			}
		}
	}
	return true
}
