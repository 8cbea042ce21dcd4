//go:build full

package calendar

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// These limits come from the manual, and count from the time at which no rule keeps an image.
const (
	// Pulls are recorded with a precision of a day. Retention needs one run to find an image
	// untagged, and one to delete it.
	deletedWithin = day + 2*step
	// The layers of an index and its attachments then reach the trash within 55 hours. Each of the
	// two reviews on that way can wait for the end of a step.
	collectedWithin = deletedWithin + 55*time.Hour + 2*step
	// The bucket keeps a deleted image for its day of history, plus three days. It counts hours of
	// uptime, and takes each step for one hour.
	sweptWithin = deletedWithin + (1+3)*24*step
)

// model says what a site must serve and what must be gone, according to the manual.
// It has one rule for the tags nightly-*, and one for untagged images.
type model struct {
	newest           int
	pulled, untagged time.Duration
	lag              time.Duration // how much longer the site may keep an image
	pausedUntil      time.Time     // the end of the day that follows downtime
	images           []*image      // oldest first
}

type image struct {
	registrytest.Manifest
	repository    string
	signatures    []registrytest.Manifest
	tags          []string
	used, lostTag time.Time
	unneeded      time.Duration // the uptime since a rule last kept the image
}

func (m *model) push(repository string, manifest registrytest.Manifest, tags ...string) *image {
	isMoved := func(tag string) bool { return slices.Contains(tags, tag) }
	for _, old := range m.images {
		if old.repository == repository && slices.ContainsFunc(old.tags, isMoved) {
			old.tags = slices.DeleteFunc(old.tags, isMoved)
			old.lostTag = time.Now()
		}
	}
	pushed := &image{Manifest: manifest, repository: repository, tags: tags, used: time.Now()}
	m.images = append(m.images, pushed)
	return pushed
}

// age applies the rules after a step.
func (m *model) age() {
	// The margin allows for the real time that a check takes.
	isWithin := func(t time.Time, period time.Duration) bool { return time.Since(t) < period-time.Hour }
	isNightly := func(tag string) bool { return strings.HasPrefix(tag, "nightly-") }
	isPaused := time.Now().Before(m.pausedUntil)
	rank := 0
	for _, im := range slices.Backward(m.images) {
		isKept := true
		switch {
		case len(im.tags) == 0:
			isKept = isWithin(im.used, m.untagged) || isWithin(im.lostTag, m.untagged)
		case slices.ContainsFunc(im.tags, isNightly):
			rank++
			isKept = len(im.tags) > 1 || rank <= m.newest || isWithin(im.used, m.pulled) || isPaused
		}
		if !isKept {
			im.unneeded += step
		}
	}
}

// check compares a site with the model. It reads as a scanner does, which must keep no image. It
// downloads each image every tenth day, and otherwise requests only its manifest.
func (m *model) check(s *site, today int) {
	for i, im := range m.images {
		status := func(kind string, b registrytest.Blob) int {
			return s.scanner.Status(http.MethodHead, "/v2/"+im.repository+"/"+kind+"/"+b.Digest.String())
		}
		parts := slices.Concat([]registrytest.Manifest{im.Manifest}, im.Children, im.signatures)
		reached := func(limit time.Duration) bool {
			overdue := im.unneeded - m.lag - limit
			return overdue > 0 && overdue <= day
		}
		switch {
		case im.unneeded == 0:
			require.Equal(s.t, http.StatusOK, status("manifests", im.Blob), "day %d: %s %v is lost", today, im.repository, im.tags)
			if (today+i)%10 == 0 {
				im.download(s.scanner)
			}
		case reached(deletedWithin):
			require.Equal(s.t, http.StatusNotFound, status("manifests", im.Blob), "day %d: %s %v is not deleted", today, im.repository, im.tags)
		case reached(collectedWithin):
			for _, part := range parts {
				require.Equal(s.t, http.StatusNotFound, status("manifests", part.Blob), "day %d: a manifest is not collected", today)
			}
			for _, layer := range topLayers(parts) {
				require.False(s.t, s.stores(layer), "day %d: a layer of %s %v is not collected", today, im.repository, im.tags)
			}
		case reached(sweptWithin) && s.bucket != nil:
			for _, layer := range topLayers(parts) {
				require.False(s.t, s.hasBackedUp(layer), "day %d: a layer stays in the bucket", today)
			}
		}
	}
	s.requireHealthy(today)
}

// topLayers returns the layers that no other image shares.
func topLayers(parts []registrytest.Manifest) (layers []registrytest.Blob) {
	for _, part := range parts {
		if len(part.Blobs) > 0 {
			layers = append(layers, part.Blobs[len(part.Blobs)-1])
		}
	}
	return layers
}

func (im *image) download(c registrytest.Client) {
	reference := im.Digest.String()
	if len(im.tags) > 0 {
		reference = im.tags[len(im.tags)-1]
	}
	c.Pull(im.repository, reference, im.Manifest)
	for _, signature := range im.signatures {
		c.Pull(im.repository, signature.Digest.String(), signature)
	}
}

func (im *image) pull(c registrytest.Client) {
	im.download(c)
	im.used = time.Now()
}
