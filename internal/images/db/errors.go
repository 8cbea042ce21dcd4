package db

import (
	"errors"
)

// ErrManifestInvalid means that content is not a manifest, or not an allowed one.
var ErrManifestInvalid = errors.New("invalid manifest")

// ErrDenied means that a policy forbids the request.
var ErrDenied = errors.New("denied by policy")

// ErrBlocked means that a block refuses an image. Other registries recognize its text.
var ErrBlocked = errors.New("is blocked in this registry")
