package driver

import (
	"errors"
	"fmt"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// distributionError converts an error of package driverfs to the type that Distribution expects.
// Distribution uses type switches on these errors, so they must not be wrapped.
func distributionError(path string, err error) error {
	if isNotFound(err) {
		return notFound(path)
	}
	return withRemedy(err)
}

// withRemedy adds the advice for a failure of the groups, because Distribution has no status that
// could give it. It returns other errors unchanged.
func withRemedy(err error) error {
	var remedy string
	switch {
	case kv.IsNoSpace(err):
		remedy = `enlarge the disk, or delete images, collect garbage, and run "elliptics-registry garbage-collect --now"; ` + kv.RemedyFullServer
	case kv.IsRejected(err):
		remedy = kv.RemedyRejected
	case errors.Is(err, kv.ErrReadOnly):
		remedy = "check the disk and the log of that group's server, and restart the server"
	case errors.Is(err, quorum.ErrBackfilling):
		remedy = "keep all nodes and a registry running until the backfill has finished"
	case errors.Is(err, elliptics.ErrNoRoute):
		remedy = "start the nodes that are down, or check the network"
	default:
		return err
	}
	return fmt.Errorf("%w; %s", err, remedy)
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
	return distgc.Damaged(p)
}
