// Package signatures finds the signatures that are attached to an image in the store, and verifies
// them with package signature. It looks where cosign and notation look: in the image's referrers,
// and under cosign's tag sha256-HEX.sig.
package signatures
