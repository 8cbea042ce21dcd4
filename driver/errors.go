package driver

import (
	"errors"
	"fmt"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// distributionError converts an error of package driverfs to the type that Distribution expects.
// Distribution uses type switches on these errors, so they must not be wrapped.
func distributionError(path string, err error) error {
	if isNotFound(err) {
		return notFound(path)
	}
	return err
}

func isNotFound(err error) bool {
	return errors.Is(err, driverfs.ErrNotExist) || errors.Is(err, driverfs.ErrUnfinished) || errors.Is(err, driverfs.ErrQuarantined)
}

func notFound(path string) error {
	return storagedriver.PathNotFoundError{Path: path, DriverName: Name}
}

// damaged returns the error for a file without an intact replica. In mode Collect, that error is
// not mapped to "not found", because a collection would then delete what the file refers to.
func (d *fileDriver) damaged(p string) error {
	if d.mode != Collect {
		return driverfs.ErrQuarantined
	}
	return fmt.Errorf("%s is damaged; %s", p, remedyFor(p))
}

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
