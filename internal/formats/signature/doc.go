// Package signature verifies image signatures against the keys and certificate authorities (CAs)
// that the operator trusts. It reads Sigstore bundles, cosign's legacy format, and Notary Project
// envelopes.
//
// The package accepts a signature only if cosign or notation would accept it with the same keys and
// CAs. Package signaturetest has the test cases for that comparison. Verification is offline, and
// corresponds to these commands:
//
//   - cosign verify --insecure-ignore-sct --insecure-ignore-tlog. A transparency log entry is thus
//     optional. If the certificate has expired, however, an entry can prove that the signature was
//     made in time.
//   - notation verify with "verifyTimestamp": "afterCertExpiry", and without revocation checks.
//
// Anyone with push access can write a signature, so time and memory are bounded for every input.
package signature
