package observe

import (
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
)

const (
	// visitTimeout is how long a client must be idle before its pull is considered finished. The
	// protocol does not mark the last request of a pull.
	visitTimeout = time.Second
	// maxVisits limits how many pushes and pulls in progress the terminal summary tracks.
	maxVisits = 1000
)

// Terminal is an observer that prints the summary: a line for each push, pull, deletion, refusal,
// and server error.
type Terminal struct {
	out io.Writer
	now func() time.Time

	mu     sync.Mutex
	visits map[visitKey]*visit
	closed bool
	// dropped counts the requests for manifests that had no visit, until their number is printed.
	dropped int
	// lastFailure was printed at lastFailureAt. A client often fails once for each layer.
	lastFailure   string
	lastFailureAt time.Time
}

type visitKey struct{ client, repository string }

// transfer is the size and the duration of a push or pull.
type transfer struct {
	began, ended time.Time
	bytes        int64
}

// visit groups one client's consecutive requests to a repository into pushes and pulls.
type visit struct {
	visitKey
	running int
	idle    *time.Timer

	push   transfer
	pushed string // digest of a manifest pushed without a tag

	pulls   []*pull
	current *pull    // the pull whose manifest was requested last
	failed  []string // the digests of the layers and platforms that the client did not get
}

// NewTerminal returns a terminal that writes to out.
func NewTerminal(out io.Writer) *Terminal {
	return &Terminal{out: out, now: time.Now, visits: make(map[visitKey]*visit)}
}

func isTracked(x *Exchange) bool {
	switch x.Route {
	case "manifest", "blob", "uploads", "upload":
		return x.Repository != ""
	}
	return false
}

func (t *Terminal) Begun(x *Exchange) {
	if !isTracked(x) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	key := visitKey{x.Client, x.Repository}
	v := t.visits[key]
	if v == nil {
		if t.closed || len(t.visits) >= maxVisits {
			return
		}
		v = &visit{visitKey: key, push: transfer{began: x.Began}}
		t.visits[key] = v
	}
	if v.idle != nil {
		v.idle.Stop()
		v.idle = nil
	}
	v.running++
}

func (t *Terminal) Ended(x *Exchange) {
	t.printFailure(x)
	if !isTracked(x) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	key := visitKey{x.Client, x.Repository}
	v := t.visits[key]
	if v == nil {
		t.recordWithoutVisit(key, x)
		return
	}
	v.running = max(0, v.running-1)
	t.record(v, x)
	if v.running == 0 && !t.closed {
		v.idle = time.AfterFunc(visitTimeout, func() { t.idle(v) })
	}
}

// record adds a request to v, and prints a deletion or a push that it has finished.
func (t *Terminal) record(v *visit, x *Exchange) {
	v.push.bytes += x.In
	v.push.ended = t.now()
	switch method := x.Request.Method; {
	case method == http.MethodGet || method == http.MethodHead:
		t.read(v, x)
	case x.Status >= http.StatusMultipleChoices:
	case method == http.MethodDelete && x.Route != "upload":
		name := ":" + reference(x)
		if isDigest(reference(x)) {
			name = short(reference(x))
		}
		t.reset(v)
		fmt.Fprintf(t.out, "%s  deleted %s%s from %s\n", t.now().Format(time.TimeOnly), v.repository, printable(name), v.client)
	case pushedTag(x) != "":
		push := v.push
		t.reset(v)
		t.line("pushed", v.visitKey, ":"+pushedTag(x), push, "")
	case x.Route == "manifest":
		// A manifest that is pushed by digest is usually one platform's image. Print nothing yet,
		// because the client will probably push the index next.
		v.pushed = reference(x)
	}
}

// recordWithoutVisit handles a request that found the table of visits full. A deletion or a tagged
// push needs only its own request for a line, and the lines of the others are dropped.
func (t *Terminal) recordWithoutVisit(key visitKey, x *Exchange) {
	switch {
	case x.Request.Method == http.MethodDelete || pushedTag(x) != "":
		t.record(&visit{visitKey: key, push: transfer{began: x.Began}}, x)
	case x.Route == "manifest" && x.Status < http.StatusMultipleChoices && !t.closed:
		if t.dropped == 0 {
			time.AfterFunc(visitTimeout, t.printDropped)
		}
		t.dropped++
	}
}

func (t *Terminal) printDropped() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.dropped > 0 {
		fmt.Fprintf(t.out, "%s  too busy to show every pull; dropped lines: up to %d\n", t.now().Format(time.TimeOnly), t.dropped)
	}
	t.dropped = 0
}

// pushedTag returns the tag with which a request pushes a manifest, or "".
func pushedTag(x *Exchange) string {
	if x.Route != "manifest" || x.Request.Method != http.MethodPut {
		return ""
	}
	if tag := x.Request.URL.Query().Get("tag"); tag != "" {
		return tag
	}
	if isDigest(reference(x)) {
		return ""
	}
	return reference(x)
}

// reference returns the tag or digest at the end of a request's path.
func reference(x *Exchange) string { return path.Base(x.Request.URL.Path) }

func isDigest(reference string) bool { return strings.Contains(reference, ":") }

// short abbreviates a digest and prefixes it with "@", so that it can follow a repository name.
func short(digest string) string { return "@" + digest[:min(len(digest), 19)] }

// reset clears v after a push or a deletion. Clients read manifests before both, so only the pulls
// that have also read a blob are printed.
func (t *Terminal) reset(v *visit) {
	t.printPulls(v, func(p *pull) bool { return p.hasBlobs })
	*v = visit{visitKey: v.visitKey, running: v.running, push: transfer{began: t.now()}}
}

// idle prints the push or pull that v represents, once its client has been idle for visitTimeout.
func (t *Terminal) idle(v *visit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v.running > 0 || t.visits[v.visitKey] != v {
		return
	}
	t.leave(v)
}

// leave prints the result of the push or pull that v represents. t.mu must be held.
func (t *Terminal) leave(v *visit) {
	delete(t.visits, v.visitKey)
	if v.pushed == "" {
		t.printPulls(v, func(*pull) bool { return true })
		return
	}
	t.line("pushed", v.visitKey, short(v.pushed), v.push, "")
	t.reset(v)
}

func (t *Terminal) line(verb string, key visitKey, name string, tr transfer, note string) {
	fmt.Fprintf(t.out, "%s  %s %s%s  %s in %s from %s%s\n", t.now().Format(time.TimeOnly), verb, key.repository, printable(name),
		humanize.IBytes(uint64(tr.bytes)), tr.ended.Sub(tr.began).Round(10*time.Millisecond), key.client, note)
}

// printable replaces characters that could control the terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r >= 0x80 {
			return '?'
		}
		return r
	}, s[:min(len(s), 500)])
}

// waiting prints the number of requests that a shutdown is waiting for.
func (t *Terminal) waiting(all, uploads, downloads int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if all > 0 {
		fmt.Fprintf(t.out, "%s  stopping: waiting for %d requests (%d uploads, %d downloads); press Ctrl-C to stop immediately\n",
			t.now().Format(time.TimeOnly), all, uploads, downloads)
	}
}

// Close prints the results of the pushes and pulls that are still in progress.
func (t *Terminal) Close() {
	t.printDropped()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for _, v := range t.visits {
		if v.idle != nil {
			v.idle.Stop()
		}
		t.leave(v)
	}
}
