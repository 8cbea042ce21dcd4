package ready

import (
	"context"
	"errors"

	"golang.org/x/sync/singleflight"

	"github.com/elliptics-registry/elliptics-registry/internal/base/lag"
)

// These errors appear in the public response of /readyz, so they name no path or host.
var (
	// ErrDeadMount means that the registry can no longer read its open files.
	ErrDeadMount = errors.New("the mount of the data directory has died, so the registry needs a restart")
	errTakenOver = errors.New("another process has taken over the data directory")
	errHungMount = errors.New("the file system of the data directory does not answer")
)

// directoryCheck finds the failures of the data directory that a read of the storage can miss,
// because the index answers from memory.
type directoryCheck struct {
	storage interface {
		LostClaim() error
		HasDeadMount() bool
	}
	calls singleflight.Group // A hung mount blocks only one goroutine.
}

func (d *directoryCheck) run(ctx context.Context) error {
	if d.storage.LostClaim() != nil {
		return errTakenOver
	}
	ctx, cancel := lag.WithTimeout(ctx, ProbeTimeout, errHungMount)
	defer cancel()
	result := d.calls.DoChan("", func() (any, error) {
		if d.storage.HasDeadMount() {
			return nil, ErrDeadMount
		}
		return nil, nil
	})
	select {
	case r := <-result:
		return r.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// withoutDirectory returns the condition of a registry whose directoryCheck has failed.
func withoutDirectory(groups []uint32, cause error) Condition {
	c := Condition{Status: StatusUnavailable, Needed: len(groups)/2 + 1, Reasons: []string{cause.Error()}, DirectoryErr: cause}
	for _, group := range groups {
		c.Groups = append(c.Groups, GroupState{Group: group, State: GroupUnreachable})
	}
	return c
}
