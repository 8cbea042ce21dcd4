// Package signature tells who has signed an image, and whether keys or certificate
// authorities of the operator's say so, too. It reads signatures of cosign, with a key
// or a certificate, in both of its forms, and of the Notary Project.
//
// What a signature says was written by anybody who may push. So a signature without an
// authority's word is never Verified, and reading one takes bounded time.
//
// A certificate counts at the time that a trusted timestamp or transparency log gives,
// and otherwise now. Whether it was revoked, or is in a log, is not asked.
package signature
