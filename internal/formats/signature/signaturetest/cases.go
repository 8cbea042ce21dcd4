package signaturetest

import (
	"crypto"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

// Case is a test case. It describes a signature, and whether a verifier must accept it.
type Case struct {
	Name   string
	Format Format
	// Problem is a substring of the message with which the signature must be rejected. It is "" if
	// the signature is valid.
	Problem string
	// Stricter marks a signature that the registry rejects although cosign accepts it.
	Stricter bool
	// WrongTarget marks a signature that is valid, but signs a different manifest than the one that
	// is being verified.
	WrongTarget bool

	change func(*recipe)
}

const (
	untrusted = "not signed by a trusted key or CA"
	undated   = "no trusted timestamp"
	notThen   = "not valid when the signature was made"
)

// Cases returns all cases.
func Cases() (cases []Case) {
	var (
		all      = []Format{Legacy, Bundle, Notation}
		cosign   = []Format{Legacy, Bundle}
		bundle   = []Format{Bundle}
		notation = []Format{Notation}
		names    = map[Format]string{Legacy: "legacy", Bundle: "bundle", Notation: "notation"}
	)
	addCase := func(formats []Format, c Case, changes ...func(*recipe)) {
		c.change = func(r *recipe) {
			for _, change := range changes {
				change(r)
			}
		}
		name := c.Name
		for _, c.Format = range formats {
			c.Name = names[c.Format] + "/" + name
			cases = append(cases, c)
		}
	}
	add := func(formats []Format, name, problem string, changes ...func(*recipe)) {
		addCase(formats, Case{Name: name, Problem: problem}, changes...)
	}

	add(cosign, "key", "", bareKey)
	add(cosign, "RSA key", "", rsaKey(2048), bareKey)
	add(cosign, "P-384 key", "", p384(crypto.SHA384), bareKey)
	add(cosign, "RSA key with PSS padding", untrusted, rsaKey(2048), bareKey, func(r *recipe) { r.opts = pss })
	add(cosign, "untrusted key", untrusted, func(r *recipe) { r.trustedKey = newKey(r.t, elliptic.P256()) })

	add(all, "certificate", "")
	add(all, "RSA certificate", "", rsaKey(2048))
	add(cosign, "P-384 certificate with SHA-256", "", p384(crypto.SHA256))
	add(bundle, "P-384 certificate with SHA-384", "", p384(crypto.SHA384))
	add([]Format{Legacy}, "P-384 certificate with SHA-384", "does not match", p384(crypto.SHA384))
	add(all, "certificate without extended key usage", "", func(r *recipe) { r.certificate.ExtKeyUsage = nil })
	add(all, "untrusted CA", untrusted, func(r *recipe) { r.issuer = r.newPKI() })
	add(all, "certificate of another key", "does not match its certificate", func(r *recipe) { r.certified = newKey(r.t, elliptic.P256()) })
	add(all, "certificate that is not yet valid", "not valid before", func(r *recipe) { r.certificate.NotBefore = r.now.Add(12 * time.Hour) })
	add(all, "expired certificate", undated, expired)
	expiredCA := func(r *recipe) {
		r.trusted = newPKI(r.t, r.now.AddDate(-5, 0, 0), r.now.Add(-30*time.Minute))
		r.issuer = r.trusted
	}
	add([]Format{Bundle, Notation}, "expired CA", undated, expiredCA)
	// cosign accepts an expired CA in the legacy format, provided that the CA was valid when the
	// signer's certificate was issued. The registry rejects such a signature.
	addCase([]Format{Legacy}, Case{Name: "expired CA", Problem: undated, Stricter: true}, expiredCA)
	add(cosign, "retired CA", undated, retired("certificateAuthorities"))
	add(cosign, "SHA-512 with a P-256 certificate", "does not match", func(r *recipe) { r.opts = crypto.SHA512 })
	add(cosign, "other identity", "not among the identities", func(r *recipe) { r.certificate.URIs[0].Path = "/other/app" })
	add(cosign, "other issuer", "OIDC issuer", func(r *recipe) {
		r.certificate = signerTemplate(r.t, Identity, "https://other.example.com", r.certificate.NotBefore, r.certificate.NotAfter)
	})
	add(cosign, "certificate without an identity", "subject alternative name", func(r *recipe) { r.certificate.URIs = nil })

	server := func(r *recipe) { r.certificate.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }
	keyAgreement := func(r *recipe) { r.certificate.KeyUsage = x509.KeyUsageKeyAgreement }
	ca := func(r *recipe) { r.certificate.IsCA, r.certificate.BasicConstraintsValid = true, true }
	add(cosign, "server certificate", untrusted, server)
	addCase(cosign, Case{Name: "certificate for key agreement", Problem: "not allowed to sign", Stricter: true}, keyAgreement)
	addCase(cosign, Case{Name: "CA certificate", Problem: "not allowed to sign", Stricter: true}, ca)
	add(notation, "server certificate", "ServerAuth", server)
	add(notation, "certificate for servers and code", "ServerAuth", server, func(r *recipe) {
		r.certificate.ExtKeyUsage = append(r.certificate.ExtKeyUsage, x509.ExtKeyUsageCodeSigning)
	})
	add(notation, "certificate for key agreement", "Digital Signature", keyAgreement)
	add(notation, "certificate without key usage", "key usage", func(r *recipe) { r.certificate.KeyUsage = 0 })
	add(notation, "CA certificate", "ca field", ca)
	add(notation, "RSA key of 1024 bits", "1024", rsaKey(1024))

	later := func(r *recipe) { r.signedAt = r.now.Add(-time.Minute) }
	other := func(r *recipe) { r.datesOther = true }
	add(all, "timestamp", "", expired, timestamped)
	add(all, "timestamp after expiry", notThen, expired, timestamped, later)
	add(all, "timestamp of another signature", undated, expired, timestamped, other)
	add(all, "untrusted timestamp authority", undated, expired, func(r *recipe) { r.tsa = r.newPKI() })
	add(cosign, "retired timestamp authority", undated, expired, timestamped, retired("timestampAuthorities"))
	add(cosign, "log entry", "", expired, logged)
	add(cosign, "log entry after expiry", notThen, expired, logged, later)
	add(cosign, "log entry of another signature", undated, expired, logged, other)
	add(cosign, "log entry with another certificate", undated, expired, logged, func(r *recipe) { r.logsOtherSigner = true })
	add(cosign, "untrusted log", undated, expired, func(r *recipe) { r.log = r.newPKI() })
	add(cosign, "retired log", undated, expired, logged, retired("tlogs"))
	add(cosign, "CA retired before the signature", notThen, expired, logged, retired("certificateAuthorities"))
	add(cosign, "CA retired after the signature", "", expired, logged, func(r *recipe) {
		r.validFor = map[string]object{"certificateAuthorities": {"start": r.now.AddDate(-3, 0, 0), "end": r.now.AddDate(0, -1, 0)}}
	})

	add(cosign, "keyless", "", keyless, logged)
	add(cosign, "keyless with a timestamp", "", keyless, logged, timestamped)
	add(cosign, "keyless without a log entry", undated, keyless)
	add(cosign, "keyless by another identity", "not among the identities", keyless, logged, func(r *recipe) { r.certificate.URIs[0].Path = "/other/app" })

	logEntry := func(doc object) object { return material(doc)["tlogEntries"].(array)[0].(object) }
	proof := func(doc object) object { return logEntry(doc)["inclusionProof"].(object) }
	add(bundle, "no inclusion proof", "no inclusion proof", expired, logged, edit(func(doc object) { delete(logEntry(doc), "inclusionProof") }))
	add(bundle, "wrong inclusion proof", undated, expired, logged, edit(func(doc object) { proof(doc)["hashes"] = array{sum(nil)} }))
	add(bundle, "checkpoint of another log", undated, expired, logged, func(r *recipe) {
		r.edit = func(doc object) {
			logEntry(doc)["inclusionProof"] = r.newPKI().inclusionProof(logEntry(doc)["canonicalizedBody"].([]byte))
		}
	})
	add(bundle, "unknown version", "media type", bareKey, edit(func(doc object) { doc["mediaType"] = "application/vnd.dev.sigstore.bundle.v0.9+json" }))
	add(bundle, "no verification material", "names no key", bareKey, edit(func(doc object) { delete(doc, "verificationMaterial") }))
	add(bundle, "other payload type", "in-toto", bareKey, func(r *recipe) { r.payloadType = "text/plain" })
	add(bundle, "two signatures", "exactly one", bareKey, edit(func(doc object) {
		envelope := doc["dsseEnvelope"].(object)
		envelope["signatures"] = append(envelope["signatures"].(array), object{"sig": []byte("another")})
	}))
	add(bundle, "certificate chain", "does not allow a certificate chain", edit(func(doc object) {
		doc["verificationMaterial"] = object{"x509CertificateChain": object{"certificates": array{material(doc)["certificate"]}}}
	}))
	add(bundle, "blob signature", "blob signature", bareKey, func(r *recipe) {
		r.edit = func(doc object) {
			hash, err := hex.DecodeString(r.target.Digest.Encoded())
			require.NoError(r.t, err)
			signature, err := r.key.Sign(rand.Reader, hash, crypto.SHA256)
			require.NoError(r.t, err)
			delete(doc, "dsseEnvelope")
			doc["messageSignature"] = object{"messageDigest": object{"algorithm": "SHA2_256", "digest": hash}, "signature": signature}
		}
	})

	const prefix = "io.cncf.notary."
	critical := func(name string, value func(*recipe) any) func(*recipe) {
		return func(r *recipe) {
			r.headers = object{"crit": array{prefix + "signingScheme", prefix + name}, prefix + name: value(r)}
		}
	}
	add(notation, "expiry in the future", "", critical("expiry", func(r *recipe) any { return r.now.Add(12 * time.Hour) }))
	add(notation, "expiry in the past", "signature expired", critical("expiry", func(r *recipe) any { return r.now.Add(-time.Minute) }))
	add(notation, "verification plugin", "plugin", critical("verificationPlugin", func(*recipe) any { return "example" }))
	add(notation, "no signing time", "signing-time", func(r *recipe) { r.headers = object{prefix + "signingTime": nil} })
	add(notation, "other payload type", "does not describe an image", func(r *recipe) { r.payloadType = "text/plain" })
	add(notation, "chain without its root", "self-signed", edit(func(doc object) {
		header := doc["header"].(object)
		header["x5c"] = header["x5c"].(array)[:1]
	}))

	addCase(all, Case{Name: "other image", Problem: "another image", WrongTarget: true}, func(r *recipe) { r.target.Digest = digest.FromString("another") })
	addCase(notation, Case{Name: "wrong size", Problem: "size or media type", WrongTarget: true}, func(r *recipe) { r.target.Size++ })
	addCase(notation, Case{Name: "wrong media type", Problem: "size or media type", WrongTarget: true}, func(r *recipe) { r.target.MediaType = "text/plain" })
	return cases
}

func bareKey(r *recipe)     { r.trustedKey = r.key }
func logged(r *recipe)      { r.log = r.trusted }
func timestamped(r *recipe) { r.tsa = r.trusted }

// expired changes the recipe so that the signature was made a year ago, with a certificate that was
// valid for only ten minutes at that time.
func expired(r *recipe) {
	start := r.now.AddDate(-1, 0, 0)
	r.certificate.NotBefore = start
	r.certificate.NotAfter = start.Add(10 * time.Minute)
	r.signedAt = start.Add(time.Minute)
}

// keyless gives the recipe a certificate like those of the public Sigstore service. The certificate
// has expired after ten minutes, and comes from an intermediate CA. Its subject is empty, so its
// subject alternative name is marked as a critical extension.
func keyless(r *recipe) {
	expired(r)
	r.trusted.addIntermediate()
	r.certificate.Subject = pkix.Name{}
}

// retired returns a function that changes a recipe so that one section of the Sigstore trusted
// root, such as "certificateAuthorities", expired two years ago.
func retired(section string) func(*recipe) {
	return func(r *recipe) {
		r.validFor = map[string]object{section: {"start": r.now.AddDate(-3, 0, 0), "end": r.now.AddDate(-2, 0, 0)}}
	}
}

func p384(hash crypto.Hash) func(*recipe) {
	return func(r *recipe) { r.key, r.opts = newKey(r.t, elliptic.P384()), hash }
}

func rsaKey(bits int) func(*recipe) {
	return func(r *recipe) {
		key, err := rsa.GenerateKey(rand.Reader, bits)
		require.NoError(r.t, err)
		r.key = key
	}
}

func edit(f func(doc object)) func(*recipe) { return func(r *recipe) { r.edit = f } }

func material(doc object) object { return doc["verificationMaterial"].(object) }
