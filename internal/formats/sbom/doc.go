// Package sbom reads two kinds of documents: SBOMs, for their package lists, and SLSA provenance,
// for the origin of a build.
//
// It supports SPDX 2 in JSON and tag-value, SPDX 3 in JSON-LD, CycloneDX in JSON, and Syft's JSON,
// encoded in UTF-8 or UTF-16. A document may be wrapped in an in-toto statement, a DSSE envelope, a
// Sigstore bundle, or the output of common tools.
//
// Anyone with push access can write these documents, so memory and recursion are bounded, and a
// Document says when a limit was reached. The package verifies no signatures or claims.
package sbom
