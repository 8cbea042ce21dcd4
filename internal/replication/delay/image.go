package delay

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// Image describes a delayed image, for display in commands and web pages. The upstream tag has
// moved to this image, but the mirror serves the previous image until the delay has passed.
type Image struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Digest     digest.Digest `json:"digest"`
	Served     digest.Digest `json:"served"` // the image that clients get for the tag until the delay ends
	Since      time.Time     `json:"since"`
	// Until is when the delay ends. The image waits longer if upstream is unavailable at that time.
	Until time.Time `json:"until"`
	// Skipped means that upstream has replaced the image within Rules.MinLifetime, so that the tag
	// will not serve it when the delay ends.
	Skipped bool `json:"skipped,omitempty"`
}
