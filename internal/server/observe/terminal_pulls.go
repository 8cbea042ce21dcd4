package observe

import (
	"net/http"
	"slices"
	"strings"
)

// maxPulls limits the pulls of a visit that wait for their line, and the failures that it keeps.
const maxPulls = 16

// pull groups a client's requests for one image.
type pull struct {
	transfer
	tag         string // "" if the client has only used the digest
	digest      string
	source      Source
	hasManifest bool
	hasBlobs    bool
}

// read records a GET or HEAD request. The caller must hold t.mu.
func (t *Terminal) read(v *visit, x *Exchange) {
	isGet := x.Request.Method == http.MethodGet
	succeeded := x.Status < http.StatusMultipleChoices
	if x.Route == "manifest" && succeeded {
		t.selectPull(v, x)
	}
	p := v.current
	if p == nil {
		return
	}
	p.bytes += x.Out
	p.ended = t.now()
	p.source = max(p.source, x.Source)
	switch {
	case !isGet:
	case failsPull(x, p):
		if len(v.failed) < maxPulls && !slices.Contains(v.failed, reference(x)) {
			v.failed = append(v.failed, reference(x))
		}
	case succeeded:
		p.hasManifest = p.hasManifest || x.Route == "manifest"
		p.hasBlobs = p.hasBlobs || x.Route == "blob"
		v.failed = slices.DeleteFunc(v.failed, func(digest string) bool { return digest == reference(x) })
	}
}

// failsPull reports whether a GET has left the client without a part of the image of p.
func failsPull(x *Exchange, p *pull) bool {
	isOtherImage := x.Route == "manifest" && (p.hasBlobs || !isDigest(reference(x)))
	if isOtherImage || x.Status == http.StatusUnauthorized || x.Status == http.StatusRequestedRangeNotSatisfiable {
		return false
	}
	// Clients that download in parallel abandon the rest of an open range on purpose.
	isCanceled := x.Aborted && x.Request.Header.Get("Range") == ""
	return x.Status >= http.StatusBadRequest || x.Broken || isCanceled
}

// selectPull sets v.current to the pull that a successful request for a manifest belongs to.
func (t *Terminal) selectPull(v *visit, x *Exchange) {
	name := reference(x)
	for _, p := range slices.Backward(v.pulls) { // Of several tags of an image, the last one is meant.
		if name == p.tag || name == p.digest {
			v.current = p
			return
		}
	}
	isPlatformOrSignature := isDigest(name) || strings.HasPrefix(name, "sha256-")
	if isPlatformOrSignature && slices.ContainsFunc(v.pulls, hasManifest) {
		return
	}
	switch {
	case len(v.pulls) == maxPulls:
		t.printPulls(v, func(*pull) bool { return true })
	case v.running == 0: // The client has finished its earlier pulls.
		t.printPulls(v, hasManifest)
	}
	v.current = &pull{transfer: transfer{began: x.Began}, tag: name, digest: x.Digest}
	if isDigest(name) {
		v.current.tag = ""
		v.current.digest = name
	}
	v.pulls = append(v.pulls, v.current)
}

func hasManifest(p *pull) bool { return p.hasManifest }

var sourceNotes = map[Source]string{Local: " (cached)", Upstream: " (fetched upstream)"}

// printPulls prints the selected pulls, and removes them from v. The request for a layer does not
// name its image, so a failure counts for all of them.
func (t *Terminal) printPulls(v *visit, isSelected func(*pull) bool) {
	for _, p := range v.pulls {
		name := ":" + p.tag
		if p.tag == "" {
			name = short(p.digest)
		}
		switch {
		case !isSelected(p):
		case p.hasManifest && len(v.failed) > 0:
			t.line("failed to pull", v.visitKey, name, p.transfer, "")
		case p.hasManifest:
			t.line("pulled", v.visitKey, name, p.transfer, sourceNotes[p.source])
		case p.tag != "" && p.source != NoCache:
			// A client that has the image already only resolves the tag. Without a cache, that is
			// usually part of a push.
			t.line("checked", v.visitKey, name, p.transfer, sourceNotes[p.source])
		}
	}
	v.pulls = slices.DeleteFunc(v.pulls, isSelected)
	v.failed = nil
}
