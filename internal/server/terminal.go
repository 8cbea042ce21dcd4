package server

import (
	"fmt"
	"io"
	"net/http"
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

// terminal is an observer that prints a line for each push, pull, and deletion.
type terminal struct {
	out io.Writer
	now func() time.Time

	mu     sync.Mutex
	visits map[visitKey]*visit
	closed bool
}

type visitKey struct{ client, repository string }

// visit groups one client's consecutive requests to a repository into a single push or pull.
type visit struct {
	visitKey
	began   time.Time
	last    time.Time // end of the last request
	running int
	in, out int64
	tag     string // the last tag by which the client has requested a manifest
	digest  string
	pulled  bool   // a manifest was sent
	pushed  string // digest of a manifest pushed without a tag
	idle    *time.Timer
}

// newTerminal returns a terminal that writes to out.
func newTerminal(out io.Writer) *terminal {
	return &terminal{out: out, now: time.Now, visits: make(map[visitKey]*visit)}
}

func isTracked(x *exchange) bool {
	switch x.route {
	case "manifest", "blob", "uploads", "upload":
		return x.repository != ""
	}
	return false
}

func (t *terminal) begun(x *exchange) {
	if !isTracked(x) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	key := visitKey{x.client, x.repository}
	v := t.visits[key]
	if v == nil {
		if t.closed || len(t.visits) >= maxVisits {
			return
		}
		v = &visit{visitKey: key, began: x.began}
		t.visits[key] = v
	}
	if v.idle != nil {
		v.idle.Stop()
		v.idle = nil
	}
	v.running++
}

func (t *terminal) ended(x *exchange) {
	if !isTracked(x) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.visits[visitKey{x.client, x.repository}]
	if v == nil {
		return
	}
	v.running = max(0, v.running-1)
	v.in = v.in + x.in
	v.out = v.out + x.out
	v.last = t.now()
	switch {
	case x.request.Method == http.MethodDelete && (x.route == "manifest" || x.route == "blob"):
		if x.status < 300 {
			reference := baseName(x.request.URL.Path)
			if strings.Contains(reference, ":") {
				reference = short(reference)
			} else {
				reference = ":" + reference
			}
			fmt.Fprintf(t.out, "%s  deleted %s%s from %s\n", t.now().Format(time.TimeOnly), v.repository, printable(reference), v.client)
		}
		// Clients read a manifest before they delete it. Forget the client's earlier requests, so
		// that this read is not printed as a pull.
		v.reset(t.now())
	case x.route == "manifest" && x.status < 300:
		v.manifest(x, t)
	}
	if v.running == 0 && !t.closed {
		v.idle = time.AfterFunc(visitTimeout, func() { t.idle(v) })
	}
}

// manifest records the successful manifest request x in v. A manifest that is pushed with a tag is
// the last step of a push. In that case, the push is printed immediately, and v is reset for the
// client's next requests.
func (v *visit) manifest(x *exchange, t *terminal) {
	reference := baseName(x.request.URL.Path)
	byDigest := strings.Contains(reference, ":")
	switch x.request.Method {
	case http.MethodPut:
		if tags := x.request.URL.Query()["tag"]; len(tags) > 0 {
			reference, byDigest = tags[0], false
		}
		// A manifest that is pushed by digest is usually one platform's image. Print nothing yet,
		// because the client will probably push the index next.
		if byDigest {
			v.pushed = reference
			return
		}
		t.line("pushed", v, ":"+reference, v.in)
		v.reset(t.now())
	case http.MethodGet, http.MethodHead:
		v.pulled = v.pulled || x.request.Method == http.MethodGet
		switch {
		case !byDigest:
			v.tag = reference
		case v.digest == "":
			v.digest = reference
		}
	}
}

func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// short abbreviates a digest and prefixes it with "@", so that it can follow a repository name.
func short(digest string) string { return "@" + digest[:min(len(digest), 19)] }

// reset clears v, so that the client's next requests count as a new push or pull.
func (v *visit) reset(now time.Time) {
	*v = visit{visitKey: v.visitKey, began: now, last: now, running: v.running}
}

// idle prints the push or pull that v represents, once its client has been idle for visitTimeout.
func (t *terminal) idle(v *visit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v.running > 0 || t.visits[v.visitKey] != v {
		return
	}
	t.leave(v)
}

// leave prints the result of the push or pull that v represents. t.mu must be held.
func (t *terminal) leave(v *visit) {
	delete(t.visits, v.visitKey)
	switch {
	case v.pushed != "":
		t.line("pushed", v, short(v.pushed), v.in)
	case v.pulled && v.tag != "":
		t.line("pulled", v, ":"+v.tag, v.out)
	case v.pulled:
		t.line("pulled", v, short(v.digest), v.out)
	}
}

func (t *terminal) line(verb string, v *visit, reference string, bytes int64) {
	fmt.Fprintf(t.out, "%s  %s %s%s  %s in %s from %s\n", t.now().Format(time.TimeOnly), verb, v.repository, printable(reference),
		humanize.IBytes(uint64(bytes)), v.last.Sub(v.began).Round(10*time.Millisecond), v.client)
}

// printable replaces characters that could control the terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r >= 0x80 {
			return '?'
		}
		return r
	}, s[:min(len(s), 200)])
}

// waiting prints the number of requests that a shutdown is waiting for.
func (t *terminal) waiting(all, uploads, downloads int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if all > 0 {
		fmt.Fprintf(t.out, "%s  stopping: waiting for %d requests (%d uploads, %d downloads); press Ctrl-C to stop immediately\n",
			t.now().Format(time.TimeOnly), all, uploads, downloads)
	}
}

// close prints the results of the pushes and pulls that are still in progress.
func (t *terminal) close() {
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
