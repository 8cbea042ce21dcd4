package signature

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"

	"github.com/bmatcuk/doublestar/v4"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// Source is one entry of the trust store.
type Source struct {
	// Name identifies the entry for TrustStore.Only. It may be empty.
	Name string
	// File is the path of a file that contains public keys or CA certificates in PEM, or a Sigstore
	// trusted root.
	File string
	// Timestamps is an optional PEM file with the certificates of timestamp authorities.
	Timestamps string
	// Issuer is the OIDC issuer that a signing certificate must name. Identities are glob patterns,
	// one of which must match the signer's identity (see identityOf). An empty field imposes no
	// restriction.
	//
	// If File is a Sigstore trusted root, both fields are required, because anyone can get a
	// certificate from Sigstore.
	Issuer     string
	Identities []string
}

// authority holds the keys, certificates, and transparency logs that were loaded from one Source.
type authority struct {
	Source
	fileName string          // the base name of Source.File
	contents []digest.Digest // the digests of the files that were read
	texts    Contents        // the files as they were read
	keys     []crypto.PublicKey
	cas      []*certificateAuthority
	tsas     []*certificateAuthority    // timestamp authorities
	logs     map[string]transparencyLog // by hexadecimal log ID
	mistakes []Mistake
}

// certificateAuthority is a set of trust anchors with one validity period.
type certificateAuthority struct {
	roots, intermediates []*x509.Certificate
	validFor             period
}

type transparencyLog struct {
	key      crypto.PublicKey
	validFor period
}

// Mistake describes a setting in a Source that has no effect.
type Mistake struct {
	Field string // "file", "timestamps", "issuer", or "identities"
	Text  string
}

// New reads the files of the sources. It fails if a source provides no usable key or CA.
func New(sources []Source) (*TrustStore, error) {
	s := new(TrustStore)
	for _, source := range sources {
		a, err := load(source, credentials.ReadText)
		if err != nil {
			return nil, err
		}
		s.authorities = append(s.authorities, a)
	}
	return s, nil
}

// Mistakes describes the settings in the store's sources that have no effect. New does not fail
// because of such settings.
func (s *TrustStore) Mistakes() (all []Mistake) {
	for _, a := range s.authorities {
		all = append(all, a.mistakes...)
	}
	return all
}

func (a *authority) mistake(field, format string, args ...any) {
	a.mistakes = append(a.mistakes, Mistake{field, fmt.Sprintf(format, args...)})
}

// regexpSyntax detects an identity that was mistakenly written as a regular expression instead of a
// glob pattern. It matches syntax that makes no sense in a glob, such as a leading "^". It does not
// match "v1.*", which is a common glob.
var regexpSyntax = regexp.MustCompile(`^\^|\$$|(^|[/@])\.[*+]|\(.*\|.*\)|\][+]|\\[dws]`)

func load(source Source, read func(path string) ([]byte, error)) (*authority, error) {
	a := &authority{Source: source, fileName: filepath.Base(source.File)}
	content, err := read(source.File)
	if err != nil {
		return nil, err
	}
	a.contents = append(a.contents, digest.FromBytes(content))
	a.texts.File = content
	if isTrustedRoot(content) {
		err = a.loadTrustedRoot(content)
	} else {
		err = a.loadPEM(content)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source.File, err)
	}
	if source.Timestamps != "" {
		if err := a.loadTimestampAuthorities(read); err != nil {
			return nil, err
		}
	}
	for _, pattern := range source.Identities {
		if !doublestar.ValidatePattern(pattern) {
			return nil, fmt.Errorf("%q is not a valid pattern: check its brackets, braces, and backslashes", pattern)
		}
		if regexpSyntax.MatchString(pattern) {
			a.mistake("identities", "%q looks like a regular expression, but this is a glob pattern: write https://github.com/acme/** or *@example.com", pattern)
		}
	}
	if len(a.cas) == 0 && len(a.keys) > 0 {
		const text = "no effect, because it applies only to certificates and %s has only public keys; remove it"
		if a.Issuer != "" {
			a.mistake("issuer", text, a.fileName)
		}
		if len(a.Identities) > 0 {
			a.mistake("identities", text, a.fileName)
		}
		if a.Timestamps != "" {
			a.mistake("timestamps", text, a.fileName)
		}
	}
	return a, nil
}

func isTrustedRoot(content []byte) bool {
	return bytes.HasPrefix(bytes.TrimSpace(content), []byte("{"))
}

var indentation = regexp.MustCompile(`(?m)^[ \t]+`)

// decodePEM returns the PEM blocks in the content of a file. Unlike pem.Decode, it accepts indented
// blocks, as pasted from YAML. If it cannot decode some blocks, it records a Mistake for the given
// field.
func (a *authority) decodePEM(field string, content []byte) (blocks []*pem.Block) {
	content = indentation.ReplaceAll(content, nil)
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	if total := bytes.Count(append([]byte("\n"), content...), []byte("\n-----BEGIN ")); total > len(blocks) {
		a.mistake(field, "%d of the %d PEM blocks are damaged and were ignored; copy them again", total-len(blocks), total)
	}
	return blocks
}

func (a *authority) loadPEM(content []byte) error {
	ca := new(certificateAuthority)
	for _, block := range a.decodePEM("file", content) {
		switch block.Type {
		case "PUBLIC KEY":
			key, err := x509.ParsePKIXPublicKey(block.Bytes)
			if err != nil {
				return err
			}
			a.keys = append(a.keys, key)
		case "CERTIFICATE":
			c, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return err
			}
			ca.roots = append(ca.roots, c)
		default:
			return fmt.Errorf("the file contains a %s; use a public key or certificates", block.Type)
		}
	}
	if len(ca.roots) > 0 {
		a.cas = append(a.cas, ca)
	} else if len(a.keys) == 0 {
		return errors.New("the file contains no public key or certificate in PEM, and is not a Sigstore trusted root")
	}
	return nil
}

func (a *authority) loadTimestampAuthorities(read func(path string) ([]byte, error)) error {
	content, err := read(a.Timestamps)
	if err != nil {
		return err
	}
	a.texts.Timestamps = content
	a.contents = append(a.contents, digest.FromBytes(content))
	tsa := new(certificateAuthority)
	for _, block := range a.decodePEM("timestamps", content) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return fmt.Errorf("%s: %w", a.Timestamps, err)
		}
		tsa.roots = append(tsa.roots, c)
	}
	if len(tsa.roots) == 0 {
		return fmt.Errorf("%s holds no certificate in PEM", a.Timestamps)
	}
	a.tsas = append(a.tsas, tsa)
	return nil
}

// rawBytes is a DER-encoded key or certificate in Sigstore's JSON.
type rawBytes struct {
	DER []byte `json:"rawBytes"`
}

// trustedRootCA is a certificate authority or a timestamp authority in a trusted root.
type trustedRootCA struct {
	CertChain struct {
		Certificates []rawBytes `json:"certificates"` // the root is last
	} `json:"certChain"`
	ValidFor json.RawMessage `json:"validFor"`
}

// loadTrustedRoot reads the output of "cosign trusted-root create".
func (a *authority) loadTrustedRoot(content []byte) (err error) {
	var root struct {
		Logs []struct {
			PublicKey struct {
				rawBytes
				ValidFor json.RawMessage `json:"validFor"`
			} `json:"publicKey"`
		} `json:"tlogs"`
		CAs  []trustedRootCA `json:"certificateAuthorities"`
		TSAs []trustedRootCA `json:"timestampAuthorities"`
	}
	if err := json.Unmarshal(content, &root); err != nil {
		return err
	}
	if len(root.CAs) == 0 {
		return errors.New("the trusted root has no certificateAuthorities")
	}
	if a.Issuer == "" || len(a.Identities) == 0 {
		return errors.New("anyone can get a certificate from this CA: set issuer and identities to say whose signatures you trust")
	}
	if a.cas, err = a.loadCAs("certificateAuthorities", root.CAs); err != nil {
		return err
	}
	if a.tsas, err = a.loadCAs("timestampAuthorities", root.TSAs); err != nil {
		return err
	}
	a.logs = make(map[string]transparencyLog)
	for i, l := range root.Logs {
		key, err := x509.ParsePKIXPublicKey(l.PublicKey.DER)
		if err != nil {
			continue // A future log may use an unknown key type; the other logs remain usable.
		}
		validFor, err := parsePeriod(l.PublicKey.ValidFor)
		if err != nil || validFor.start.IsZero() {
			a.mistake("file", "tlogs[%d] is ignored, because publicKey.validFor needs a start such as 2026-01-01T00:00:00Z", i)
			continue
		}
		id := sha256.Sum256(l.PublicKey.DER)
		a.logs[hex.EncodeToString(id[:])] = transparencyLog{key, validFor}
	}
	return nil
}

func (a *authority) loadCAs(section string, entries []trustedRootCA) (cas []*certificateAuthority, err error) {
	for i, entry := range entries {
		chain, err := parseCertificates(entry.CertChain.Certificates)
		if err != nil {
			return nil, fmt.Errorf("%s[%d]: %w", section, i, err)
		}
		validFor, err := parsePeriod(entry.ValidFor)
		if err != nil {
			a.mistake("file", "%s[%d] is ignored, because validFor needs times such as 2026-01-01T00:00:00Z", section, i)
			continue
		}
		root := len(chain) - 1
		cas = append(cas, &certificateAuthority{chain[root:], chain[:root], validFor})
	}
	return cas, nil
}
