package delay

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// Image describes an image to which a delayed tag has moved upstream.
//
// It describes a delayed image, for display in commands and web pages. The upstream tag has moved
// to this image, but the mirror serves the previous image until the delay has passed.
type Image struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Digest     digest.Digest `json:"digest"`
	// The digest that clients get meanwhile.
	Served digest.Digest `json:"served"`
	Since  time.Time     `json:"since"` // when this registry first saw the tag with this digest
	// When the delay ends. The image waits longer if upstream cannot confirm it then.
	Until time.Time `json:"until"`
	// Upstream has replaced the image within minlifetime, so it will not be served when the delay
	// ends.
	Skipped bool `json:"skipped,omitempty"`
}
