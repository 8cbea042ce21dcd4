// Package lease decides which of the processes that share a storage runs a background job. Each job
// stores the current Term in a record of its own.
//
// A lease only avoids duplicate work; it does not guarantee mutual exclusion. A holder can pause
// for any length of time, so each job must stay safe when two processes run it at once.
package lease

import (
	"crypto/rand"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Term is the stored state of a lease. The zero value is a free lease.
type Term struct {
	Holder  string
	Renewed time.Time // when the holder last renewed the lease, by the holder's clock
}

// Options configure a Lease.
type Options struct {
	// Duration is how long a term lasts after its renewal.
	Duration time.Duration
	// Exclusive means that no other process uses the storage. This process can then take the lease
	// at once, without waiting for the term of a crashed process to expire.
	Exclusive bool
	// Holder identifies this process. Default: a random text.
	Holder string
	// Now returns the time. Default: time.Now.
	Now func() time.Time
}

// Lease is one process's view of a lease. Only its method Holder is safe for concurrent use.
type Lease struct {
	opt   Options
	seen  Term      // the last term that was seen with another process as its holder
	since time.Time // when this process first read the term in seen, by its own clock
}

// New returns a Lease.
func New(opt Options) *Lease {
	if opt.Holder == "" {
		opt.Holder = rand.Text()
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	return &Lease{opt: opt}
}

// Holder returns the name that this process stores in Term.Holder when it takes the lease.
func (l *Lease) Holder() string { return l.opt.Holder }

// Available reports whether this process may take the lease, given the term that is stored now.
//
// Another process's term normally expires Options.Duration after its renewal time. That time comes
// from the holder's clock, which may be ahead, so the term also expires in two other cases:
//
//   - This process has watched the term for Duration without seeing a renewal.
//   - The renewal time is more than format.MaxAhead in the future.
//
// If this process's own clock is ahead, it takes over the lease too early. It then keeps the lease,
// so the lease does not alternate between processes.
func (l *Lease) Available(stored Term) bool {
	if stored.Holder == "" || stored.Holder == l.opt.Holder || l.opt.Exclusive {
		return true
	}
	now := l.opt.Now()
	if stored.Holder != l.seen.Holder || !stored.Renewed.Equal(l.seen.Renewed) {
		l.seen, l.since = stored, now
	}
	age := now.Sub(stored.Renewed)
	return age >= l.opt.Duration || now.Sub(l.since).Abs() >= l.opt.Duration || age < -format.MaxAhead
}
