package main

import "strings"

// pushDigestTag leaves an overwritten image that only its digest tag keeps, as "cosign copy" does.
func (w *writer) pushDigestTag() {
	const repository = "library/promoted"
	image := w.image(repository, "latest", "promoted first")
	tag := strings.Replace(image.Digest, ":", "-", 1)
	w.image(repository, tag, "promoted first")
	w.image(repository, "latest", "promoted later")
	w.answer("/v2/"+repository+"/manifests/"+tag, true)
	w.found.DigestTagged = image.Digest
}
