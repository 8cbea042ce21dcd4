// Package sbom reads what was attached to an image about it: the packages that an SBOM
// lists, in SPDX or CycloneDX, and where and how the image was built, in SLSA
// provenance. Either may be in an in-toto statement, an envelope, or a Sigstore bundle.
//
// Anybody who may push can write such documents. Reading one takes bounded memory and
// no recursion that the document decides; what has another type than expected is left
// out. Nothing is verified.
package sbom
