package signature

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
)

// logEntry is an entry of a Rekor v1 transparency log. Rekor v2 entries carry no time; signatures
// that use Rekor v2 have an RFC 3161 timestamp instead.
type logEntry struct {
	body           []byte
	logID          string // in hexadecimal
	index          int64
	integratedTime int64           // in Unix seconds
	promise        []byte          // the log's signature of the entry ("signed entry timestamp")
	proof          *inclusionProof // proves that the log contains the entry; may be nil
}

// timeSource returns a timeSource for the time at which the log recorded the signature of a
// payload.
func (e *logEntry) timeSource(payload, signature []byte, certificate *x509.Certificate) timeSource {
	return func(a *authority) (period, bool) {
		log, known := a.logs[e.logID]
		at := time.Unix(e.integratedTime, 0)
		if !known || !log.validFor.contains(at) || !e.records(payload, signature, certificate) {
			return period{}, false
		}
		promised := fmt.Appendf(nil, `{"body":%q,"integratedTime":%d,"logID":%q,"logIndex":%d}`, base64.StdEncoding.EncodeToString(e.body), e.integratedTime, e.logID, e.index)
		return period{at, at}, verifySignature(log.key, promised, e.promise) && (e.proof == nil || e.proof.verify(log.key, e.body))
	}
}

// records reports whether the entry is about this payload, signature, and certificate.
func (e *logEntry) records(payload, signature []byte, certificate *x509.Certificate) bool {
	type hash struct{ Value string }
	var body struct {
		Kind string
		Spec struct {
			// These fields belong to entries of the kind "hashedrekord".
			Data      struct{ Hash hash }
			Signature struct {
				Content   []byte
				PublicKey struct{ Content []byte }
			}
			// These fields belong to entries of the kind "dsse".
			PayloadHash hash
			Signatures  []struct{ Signature, Verifier []byte }
			// These fields belong to entries of the kind "intoto".
			Content struct {
				PayloadHash hash
				Envelope    struct {
					Signatures []struct{ Sig, PublicKey []byte }
				}
			}
		}
	}
	if jsonlimit.Unmarshal(e.body, &body, maxEntries) != nil {
		return false
	}
	matches := func(h hash, loggedSignature, loggedCertificate []byte) bool {
		sum := sha256.Sum256(payload)
		block, _ := pem.Decode(loggedCertificate)
		return h.Value == hex.EncodeToString(sum[:]) && bytes.Equal(loggedSignature, signature) && block != nil && bytes.Equal(block.Bytes, certificate.Raw)
	}
	switch spec := &body.Spec; {
	case body.Kind == "hashedrekord":
		return matches(spec.Data.Hash, spec.Signature.Content, spec.Signature.PublicKey.Content)
	case body.Kind == "dsse" && len(spec.Signatures) > 0:
		return matches(spec.PayloadHash, spec.Signatures[0].Signature, spec.Signatures[0].Verifier)
	case body.Kind == "intoto" && len(spec.Content.Envelope.Signatures) > 0:
		first := spec.Content.Envelope.Signatures[0]
		// Decode the signature once more, because entries of this kind encode it in base64 twice.
		decoded, err := base64.StdEncoding.DecodeString(string(first.Sig))
		return err == nil && matches(spec.Content.PayloadHash, decoded, first.PublicKey)
	}
	return false
}

// inclusionProof is a Merkle audit path with the signed tree head that it leads to.
type inclusionProof struct {
	Index      protoInt `json:"logIndex"`
	TreeSize   protoInt `json:"treeSize"`
	RootHash   []byte   `json:"rootHash"`
	Hashes     [][]byte `json:"hashes"`
	Checkpoint struct {
		Note string `json:"envelope"`
	} `json:"checkpoint"`
}

func (p *inclusionProof) verify(logKey crypto.PublicKey, body []byte) bool {
	return p.leadsToRoot(body) && p.rootIsSigned(logKey)
}

// leadsToRoot reports whether the proof's hashes lead from the given leaf to the root hash of the
// Merkle tree. It implements RFC 9162, section 2.1.3.2.
func (p *inclusionProof) leadsToRoot(leaf []byte) bool {
	if p.Index < 0 || p.Index >= p.TreeSize {
		return false
	}
	node, last := p.Index, p.TreeSize-1
	sum := sha256.Sum256(slices.Concat([]byte{0}, leaf))
	for _, sibling := range p.Hashes {
		if last == 0 {
			return false
		}
		if node&1 == 1 || node == last {
			sum = sha256.Sum256(slices.Concat([]byte{1}, sibling, sum[:]))
			for node&1 == 0 && node != 0 {
				node, last = node>>1, last>>1
			}
		} else {
			sum = sha256.Sum256(slices.Concat([]byte{1}, sum[:], sibling))
		}
		node, last = node>>1, last>>1
	}
	return last == 0 && bytes.Equal(sum[:], p.RootHash)
}

// rootIsSigned verifies the signature of the checkpoint. The checkpoint's text has one line each
// for the origin, the tree size, and the root hash. An empty line follows, and then a line of the
// form "— NAME BASE64". The base64 value is a four-byte key hint followed by the signature.
func (p *inclusionProof) rootIsSigned(logKey crypto.PublicKey) bool {
	text, signatures, _ := strings.Cut(p.Checkpoint.Note, "\n\n")
	lines := strings.SplitN(text, "\n", 4)
	first, _, _ := strings.Cut(signatures, "\n")
	signature, err := base64.StdEncoding.DecodeString(first[strings.LastIndexByte(first, ' ')+1:])
	const hint = 4
	return err == nil && len(signature) > hint && len(lines) >= 3 && lines[2] == base64.StdEncoding.EncodeToString(p.RootHash) &&
		verifySignature(logKey, []byte(text+"\n"), signature[hint:])
}
