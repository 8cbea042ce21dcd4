package imageadmin

import (
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Kind classifies an error. It determines both the HTTP status and the exit status.
type Kind int

// These are the kinds of errors.
const (
	Failed  Kind = iota // the work did not finish, as when the storage is unreachable
	Invalid             // the request is wrong
	Unknown             // the repository, tag, or image does not exist
	Refused             // a rule or the image's state forbids the change
)

// Error gives an error its Kind.
type Error struct {
	Kind Kind
	Err  error
}

func (e Error) Error() string { return e.Err.Error() }
func (e Error) Unwrap() error { return e.Err }

func errorf(kind Kind, format string, args ...any) error {
	return Error{kind, fmt.Errorf(format, args...)}
}

// KindOf returns the kind of an Error, or of an error from package images. It is Failed for any
// other value, including nil.
func KindOf(err error) Kind {
	if classified, ok := errors.AsType[Error](err); ok {
		return classified.Kind
	}
	isAny := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case isAny(images.ErrTooLate, images.ErrNotDeleted, images.ErrBlobUnknown, images.ErrDenied, images.ErrPrecondition, images.ErrBeingDeleted, images.ErrRunning),
		errors.As(err, new(*images.InUseError)):
		return Refused
	case isAny(images.ErrNameUnknown, images.ErrTagUnknown, images.ErrManifestUnknown):
		return Unknown
	}
	return Failed
}
