package remote

import (
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
)

const (
	// After a bad verdict, downloads do not probe for firstProbePause. The pause doubles with each
	// verdict that follows within maxProbePause of its end.
	firstProbePause = 10 * time.Minute
	maxProbePause   = 6 * time.Hour
	// rangedTTL is how long after its last range a blob's digest mismatch is blamed on ranges.
	rangedTTL = 24 * time.Hour
	// hurriedTTL is how long a call of Hurry applies.
	hurriedTTL = time.Hour
)

// link is what the downloads from one upstream know about the network that they share. The zero
// value is ready to use.
type link struct {
	received atomic.Int64 // the bytes of all blobs
	// changes counts the events that make speeds incomparable: a download has begun, ended, or
	// broken, or has changed its number of connections.
	changes    atomic.Int64
	isStepping atomic.Bool
	ranged     expiring.Map[struct{}] // the digests of blobs that were read in ranges
	hurried    expiring.Map[struct{}] // the digests that were passed to Hurry

	mu          sync.Mutex
	pause       time.Duration
	pausedUntil time.Time
}

// track records the beginning of a download, and returns a reader that records its end.
func (l *link) track(download io.ReadCloser) io.ReadCloser {
	l.changes.Add(1)
	return trackedDownload{download, l}
}

type trackedDownload struct {
	io.ReadCloser
	link *link
}

func (d trackedDownload) Close() error {
	d.link.changes.Add(1)
	return d.ReadCloser.Close()
}

// takeTurn reports whether the caller may take a step, which only one download does at a time. If
// so, the caller must call endTurn.
func (l *link) takeTurn() bool {
	isFree := l.isStepping.CompareAndSwap(false, true)
	if isFree {
		l.changes.Add(1)
	}
	return isFree
}

func (l *link) endTurn() {
	l.changes.Add(1)
	l.isStepping.Store(false)
}

func (l *link) allowsProbes() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Now().After(l.pausedUntil)
}

// pauseProbes records a bad verdict. Good verdicts are not recorded, because a blob that a proxy
// has cached says nothing about the next blob.
func (l *link) pauseProbes() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.pausedUntil) > maxProbePause {
		l.pause = firstProbePause
	} else {
		l.pause = min(2*l.pause, maxProbePause)
	}
	l.pausedUntil = time.Now().Add(l.pause)
}

func (l *link) noteRanges(d digest.Digest) { l.ranged.Put(string(d), struct{}{}, rangedTTL) }

// BlameRanges must be called if a downloaded blob does not match its digest. It reports whether the
// blob was read in ranges. If so, downloads keep one connection for a while, and a retry may
// succeed.
func (u *Endpoint) BlameRanges(d digest.Digest) bool {
	_, wasRanged := u.link.ranged.Get(string(d))
	if wasRanged {
		u.link.ranged.Remove(string(d))
		u.link.pauseProbes()
	}
	return wasRanged
}

// Hurry lets the download of a blob try parallel ranges however fast its first connection is. It is
// for clients that would otherwise fetch the blob with many connections of their own.
func (u *Endpoint) Hurry(d digest.Digest) { u.link.hurried.Put(string(d), struct{}{}, hurriedTTL) }

// meter measures speeds from the moment of its creation.
type meter struct {
	link              *link
	since             time.Time
	received, changes int64         // the link's counters at that moment
	own               int64         // the bytes that the download's consumer has read
	waited            time.Duration // how long the consumer has waited for them
}

// sample is the result of a measurement. Speeds are in bytes per second.
type sample struct {
	duration time.Duration
	bytes    int64
	// total includes the other downloads, because speed that is taken from them is not a gain.
	total, own     float64
	isConsumerSlow bool // reads have hardly waited, so more connections would not help
}

func (l *link) newMeter() meter {
	return meter{link: l, since: time.Now(), received: l.received.Load(), changes: l.changes.Load()}
}

func (m *meter) isDisturbed() bool { return m.link.changes.Load() != m.changes }

func (m *meter) read() sample {
	duration := max(time.Since(m.since), time.Nanosecond)
	bytes := m.link.received.Load() - m.received
	return sample{
		duration: duration, bytes: bytes, total: float64(bytes) / duration.Seconds(),
		own: float64(m.own) / duration.Seconds(), isConsumerSlow: m.waited <= duration/4,
	}
}
