package delay

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// Image describes an image to which an upstream tag has moved, but that the mirror does not serve
// under that tag until the delay has passed. Commands and web pages display it.
type Image struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Digest     digest.Digest `json:"digest"`
	Served     digest.Digest `json:"served"` // the image that clients get for the tag until the delay ends
	Since      time.Time     `json:"since"`
	// Until is when the delay ends. The image waits longer if upstream is unavailable at that time.
	Until time.Time `json:"until"`
}
