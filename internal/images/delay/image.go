package delay

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// Image is a waiting image, as commands and pages show it.
type Image struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Digest     digest.Digest `json:"digest"`
	Served     digest.Digest `json:"served"` // the image that clients get meanwhile
	Since      time.Time     `json:"since"`
	Until      time.Time     `json:"until"` // the image waits longer if upstream cannot confirm it then
}
