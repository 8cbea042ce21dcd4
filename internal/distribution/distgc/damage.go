package distgc

import (
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// errInvalid means that a file is readable, but its content is not what its path requires.
var errInvalid = errors.New("has invalid content")

func isDamaged(err error) bool {
	return errors.Is(err, driverfs.ErrQuarantined) || errors.Is(err, errInvalid)
}

func isAbsent(err error) bool {
	return errors.Is(err, driverfs.ErrNotExist) || errors.Is(err, driverfs.ErrUnfinished)
}

// Damaged returns the error with which a collection stops at a file without an intact replica.
func Damaged(p string) error { return fmt.Errorf("%s is damaged; %s", p, remedyFor(p)) }

func remedyFor(p string) string {
	if _, isDerived := distpath.LinkDigest(p); isDerived {
		return `run "elliptics-registry fsck --repair"`
	}
	switch distpath.Parse(p).Kind {
	case distpath.Tag:
		return "push the tag again, or delete it"
	case distpath.Blob:
		return "push its image again, or delete the layer or manifest with this digest from its repositories"
	}
	return "push it again, or delete it"
}
