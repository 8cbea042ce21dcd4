package observe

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

// Terminal is an observer that prints the summary: a line for each push, pull, deletion, refusal,
// and server error.
type Terminal struct {
	out io.Writer
	now func() time.Time

	mu     sync.Mutex
	visits map[visitKey]*visit
	closed bool
	// lastFailure was printed at lastFailureAt. A client often fails once for each layer.
	lastFailure   string
	lastFailureAt time.Time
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
	source  Source
	idle    *time.Timer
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
		v = &visit{visitKey: key, began: x.Began}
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
	v := t.visits[visitKey{x.Client, x.Repository}]
	if v == nil {
		return
	}
	v.running = max(0, v.running-1)
	v.in = v.in + x.In
	v.out = v.out + x.Out
	v.last = t.now()
	v.source = max(v.source, x.Source)
	switch {
	case x.Request.Method == http.MethodDelete && (x.Route == "manifest" || x.Route == "blob"):
		if x.Status < 300 {
			reference := baseName(x.Request.URL.Path)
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
	case x.Route == "manifest" && x.Status < 300:
		v.manifest(x, t)
	}
	if v.running == 0 && !t.closed {
		v.idle = time.AfterFunc(visitTimeout, func() { t.idle(v) })
	}
}

// manifest records the successful manifest request x in v. A manifest that is pushed with a tag is
// the last step of a push. In that case, the push is printed immediately, and v is reset for the
// client's next requests.
func (v *visit) manifest(x *Exchange, t *Terminal) {
	reference := baseName(x.Request.URL.Path)
	byDigest := strings.Contains(reference, ":")
	switch x.Request.Method {
	case http.MethodPut:
		if tags := x.Request.URL.Query()["tag"]; len(tags) > 0 {
			reference, byDigest = tags[0], false
		}
		// A manifest that is pushed by digest is usually one platform's image. Print nothing yet,
		// because the client will probably push the index next.
		if byDigest {
			v.pushed = reference
			return
		}
		t.line("pushed", v, ":"+reference, v.in, "")
		v.reset(t.now())
	case http.MethodGet, http.MethodHead:
		v.pulled = v.pulled || x.Request.Method == http.MethodGet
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
	switch {
	case v.pushed != "":
		t.line("pushed", v, short(v.pushed), v.in, "")
	case v.pulled && v.tag != "":
		t.line("pulled", v, ":"+v.tag, v.out, sourceNotes[v.source])
	case v.pulled:
		t.line("pulled", v, short(v.digest), v.out, sourceNotes[v.source])
	case v.tag != "" && v.source != NoCache:
		// A client that has the image already only resolves the tag. Without a cache, that is
		// usually part of a push.
		t.line("checked", v, ":"+v.tag, v.out, sourceNotes[v.source])
	}
}

var sourceNotes = map[Source]string{Local: " (cached)", Upstream: " (fetched upstream)"}

func (t *Terminal) line(verb string, v *visit, reference string, bytes int64, note string) {
	fmt.Fprintf(t.out, "%s  %s %s%s  %s in %s from %s%s\n", t.now().Format(time.TimeOnly), verb, v.repository, printable(reference),
		humanize.IBytes(uint64(bytes)), v.last.Sub(v.began).Round(10*time.Millisecond), v.client, note)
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
