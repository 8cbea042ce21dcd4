package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/claim"
)

// otherPathError wraps an InUseError if the running node was found by its claim, not by the lock.
type otherPathError struct {
	inUse *InUseError
	owner claim.Owner
}

func (e otherPathError) Error() string {
	return fmt.Sprintf("data directory %s is in use by %v through another path or machine: run this command there, or stop that process", e.inUse.Dir, e.owner)
}

func (e otherPathError) Unwrap() error { return e.inUse }

// claimError converts the refusal of a claim into an error that matches *InUseError.
func claimError(dir string, err error) error {
	if held, ok := errors.AsType[*claim.HeldError](err); ok {
		return otherPathError{inUse: &InUseError{Dir: dir, PID: held.By.PID}, owner: held.By}
	}
	return err
}

// quietClaimTime is how long claimDir waits without a message. A running owner answers sooner.
const quietClaimTime = 3 * time.Second

// claimDir claims a data directory that this process has locked.
func claimDir(path string, cfg Config) (*claim.Claim, error) {
	own := claim.Self(path)
	explain := time.AfterFunc(quietClaimTime, func() {
		cfg.Logger.Info("waiting up to ten seconds to find out whether the previous owner of the data directory still runs", "directory", path)
	})
	defer explain.Stop()
	c, err := claim.Acquire(cfg.Starting, own, claim.Options{
		OnLoss: func(err error) {
			cfg.Logger.Error("this node changes nothing more; stop both processes, and start only one of them", "directory", path, "error", err)
		},
	})
	if err != nil {
		return nil, claimError(path, err)
	}
	// Remove the node.json that a killed process may have left, so that no command takes it for
	// this node's. This node writes a new one once it is listening.
	if err := os.Remove(filepath.Join(path, nodeFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("node: data directory: %w", err)
	}
	c.Watch()
	isCommand := cfg.AllowReadOnly
	if own.Mount != "" && !isCommand {
		cfg.Logger.Warn("the file system of the data directory may not share locks: use the directory through one path, on one machine", "directory", path, "filesystem", own.Mount)
	}
	return c, nil
}

// checkClaim returns an error if another process has taken over the data directory. The node must
// then change nothing in it.
func (c *Config) checkClaim() error {
	if c.claim == nil {
		return nil
	}
	return c.claim.Check()
}

func (n linkedNode) CheckClaim() error { return n.cfg.checkClaim() }

func (n linkedNode) LostClaim() error {
	if n.cfg.claim == nil {
		return nil
	}
	return n.cfg.claim.Lost()
}
