package images

import (
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
)

// undeleteProgress is the state that the workers of one undelete share.
type undeleteProgress struct {
	mu      sync.Mutex
	result  Undeleted
	refusal error // why one of result.Blocked was skipped
	// restored and tagged hold the manifests and the tags of result.
	restored map[digest.Digest]bool
	tagged   map[string]bool
	seen     map[digest.Digest]bool   // the manifests whose visit has begun
	visits   map[digest.Digest]*visit // the visits that have not ended
}

func newUndeleteProgress() *undeleteProgress {
	return &undeleteProgress{
		restored: make(map[digest.Digest]bool), tagged: make(map[string]bool),
		seen: make(map[digest.Digest]bool), visits: make(map[digest.Digest]*visit),
	}
}

// visit is a worker's exclusive work on a manifest.
type visit struct {
	worker *undeletion
	ended  chan struct{}
}

// busyError means that another worker is visiting a manifest. Waiting for it at once could
// deadlock, because an index can be a referrer of its own child. The worker therefore abandons its
// own visits, waits, and starts again, like an undelete that was interrupted.
type busyError struct{ ended <-chan struct{} }

func (*busyError) Error() string { return "another worker is restoring the manifest" }

// excludes returns a *busyError if v, which may be nil, is the visit of another worker.
func (v *visit) excludes(worker *undeletion) error {
	if v == nil || v.worker == worker {
		return nil
	}
	return &busyError{v.ended}
}

// visit calls work, unless the manifest was seen before and again is false. It fails with
// *busyError while another worker visits the manifest. A nested visit joins the outer one.
func (u *undeletion) visit(d digest.Digest, again bool, work func() error) error {
	u.mu.Lock()
	running := u.visits[d]
	busy := running.excludes(u)
	isNeeded := busy == nil && (again || !u.seen[d])
	if isNeeded {
		u.seen[d] = true
	}
	isOuter := isNeeded && running == nil
	if isOuter {
		u.visits[d] = &visit{worker: u, ended: make(chan struct{})}
	}
	u.mu.Unlock()
	if !isNeeded {
		return busy
	}
	err := work()
	if isOuter {
		u.endVisit(d, err)
	}
	return err
}

func (p *undeleteProgress) endVisit(d digest.Digest, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil { // The manifest's users must not take it for restored.
		delete(p.seen, d)
	}
	close(p.visits[d].ended)
	delete(p.visits, d)
}

// checkIdle fails with *busyError while another worker visits a manifest.
func (u *undeletion) checkIdle(d digest.Digest) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.visits[d].excludes(u)
}

// forget makes the next visit of each manifest examine it again.
func (p *undeleteProgress) forget(manifests []digest.Digest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range manifests {
		delete(p.seen, d)
	}
}

func (p *undeleteProgress) reportDeadline(until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.result.Until.IsZero() || until.Before(p.result.Until) {
		p.result.Until = until
	}
}

func (p *undeleteProgress) reportManifest(d digest.Digest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.restored[d] {
		p.restored[d] = true
		p.result.Manifests = append(p.result.Manifests, d)
	}
}

func (p *undeleteProgress) reportBlocked(d digest.Digest, refusal error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.result.Blocked = append(p.result.Blocked, d)
	p.refusal = refusal
}

func (p *undeleteProgress) reportTag(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.tagged[name] {
		p.tagged[name] = true
		p.result.Tags = append(p.result.Tags, name)
	}
}

func (p *undeleteProgress) hasRestored(d digest.Digest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.restored[d]
}
