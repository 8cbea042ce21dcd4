package pullrules

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// maxStuck limits how many stuck pulls a Checker remembers.
const maxStuck = 32

// history holds the outcomes of the pulls that this process has checked.
type history struct {
	served expiring.Map[struct{}] // the pulls that the rules have accepted, by Pull.key

	mu sync.Mutex
	// stuck holds the pulls that fail although the rules are not meant to stop them, by Pull.key.
	stuck map[string]stuckPull
}

type stuckPull struct {
	pull   Pull // without its Manifest, which can be large
	digest digest.Digest
	since  time.Time
}

func (p Pull) key() string {
	return p.User.Name + " " + p.Repository + "@" + string(p.Manifest.Digest)
}

// Record remembers the result of Check for a real pull, for StuckPullProblems.
func (c *Checker) Record(p Pull, violations []Violation) {
	if len(c.config.Load().rulesFor(p)) == 0 {
		return
	}
	h, key := &c.history, p.key()
	if len(violations) == 0 {
		h.served.Put(key, struct{}{}, Recently)
		return
	}
	if !h.isUnintended(key, violations[0]) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, isKnown := h.stuck[key]; isKnown {
		return
	}
	if len(h.stuck) == maxStuck {
		// Replace the newest entry, so that the older ones can reach the age of a problem.
		var newest string
		for other, b := range h.stuck {
			if b.since.After(h.stuck[newest].since) {
				newest = other
			}
		}
		delete(h.stuck, newest)
	}
	stuck := stuckPull{pull: p, digest: p.Manifest.Digest, since: time.Now()}
	stuck.pull.Manifest = nil
	h.stuck[key] = stuck
}

// isUnintended reports whether a violation suggests a fault rather than a bad image: the pull
// awaits a verdict, or the same client used to get this image, and no vulnerability explains why
// it no longer does.
func (h *history) isUnintended(key string, v Violation) bool {
	if v.Status == Undecided {
		return v.Err == nil
	}
	_, wasServed := h.served.Get(key)
	return v.Status == Refused && wasServed && len(v.Vulnerabilities) == 0
}

// stillStuck checks the pulls again that were stuck at least the period grace ago. It returns
// their violations, and forgets the pulls that would now succeed.
func (c *Checker) stillStuck(ctx context.Context, grace time.Duration) (map[manifestKey]Violation, error) {
	h := &c.history
	h.mu.Lock()
	stuck := maps.Clone(h.stuck)
	h.mu.Unlock()
	found := make(map[manifestKey]Violation)
	for key, b := range stuck {
		if time.Since(b.since) < grace {
			continue
		}
		violations, err := c.recheck(ctx, b)
		if err != nil {
			return nil, err
		}
		if len(violations) > 0 && h.isUnintended(key, violations[0]) {
			found[manifestKey{b.pull.Repository, b.digest}] = violations[0]
			continue
		}
		h.mu.Lock()
		delete(h.stuck, key)
		h.mu.Unlock()
	}
	return found, nil
}

// recheck returns the current violations of a pull. A deleted image has none.
func (c *Checker) recheck(ctx context.Context, b stuckPull) (_ []Violation, err error) {
	b.pull.Manifest, err = c.images.Manifest(ctx, b.pull.Repository, b.digest)
	if errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrNameUnknown) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	violations := c.Check(ctx, b.pull)
	if len(violations) == 0 {
		return nil, nil
	}
	return violations, violations[0].Err
}
