package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

const (
	helloPath      = "/members/hello"
	joinPath       = "/members/join"
	statePath      = "/members/state"
	membershipPath = "/members/roster"
	announcePath   = "/members/announce"
	prefixPath     = "/members/prefix"

	// callTimeout bounds a call to another member.
	callTimeout = 3 * time.Second
	maxJSON     = 1 << 20 // maximum size of a JSON request or response, in bytes
)

// hello is a machine's answer to a probe.
type hello struct {
	Member      ID       `json:"member"`
	Cluster     ID       `json:"cluster,omitempty"`
	Predecessor ID       `json:"predecessor,omitempty"`
	HasImages   bool     `json:"hasImages,omitempty"` // the machine stores images; reported only until it belongs to a cluster
	Forming     bool     `json:"forming,omitempty"`   // the machine has called Config.BeforeForming
	Seeds       []string `json:"names"`
	// Witnessed is the highest committed log index that the answering member has seen the caller
	// store. The caller uses it to detect a rollback of its own disk.
	Witnessed uint64 `json:"witnessed,omitempty"`
}

// joinRequest asks a cluster to add a member.
type joinRequest struct {
	Member   ID     `json:"member"`
	Name     string `json:"name"`
	Replaces ID     `json:"replaces,omitempty"` // the previous ID of a member that rejoins
}

// joinResponse describes a cluster and its membership. It is the response at joinPath and at
// membershipPath.
type joinResponse struct {
	Cluster     ID         `json:"cluster"`
	Predecessor ID         `json:"predecessor,omitempty"`
	Membership  membership `json:"roster"`
}

// announcement tells another member, of this cluster or a related cluster, where the sender can be
// reached.
type announcement struct {
	Name string `json:"name"`
}

func (c *Cluster) hello() hello {
	id := c.identity()
	h := hello{Member: id.Member, Cluster: id.Cluster, Predecessor: id.Predecessor, Seeds: c.seeds}
	if id.Cluster == 0 {
		h.HasImages = c.hadImages.Load()
		h.Forming = c.forming.Load()
	}
	return h
}

func (c *Cluster) describe() joinResponse {
	id := c.identity()
	return joinResponse{Cluster: id.Cluster, Predecessor: id.Predecessor, Membership: c.membership()}
}

// handle registers the HTTP handlers for other members and for CLI commands.
func (c *Cluster) handle(mux *http.ServeMux) {
	peers.Handle(mux, c)
	replicated.Handle(mux, c.store, c.whenReady)
	c.handleCommands(mux)
	c.handleLocalReads(mux)
	c.handleComparison(mux)
	mux.HandleFunc("POST "+pausePath, c.whenReady(c.servePause))
	mux.HandleFunc("GET "+helloPath, func(w http.ResponseWriter, r *http.Request) {
		h := c.hello()
		if caller, err := peers.GreetingOf(r.Header); err == nil {
			c.mu.Lock()
			h.Witnessed = c.witnessed[ID(caller.Member)]
			c.mu.Unlock()
		}
		reply(w, h)
	})
	mux.HandleFunc("GET "+membershipPath, func(w http.ResponseWriter, _ *http.Request) { reply(w, c.describe()) })
	mux.HandleFunc("GET "+statePath, func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		s := c.checkSelf(r.Context())
		reply(w, stateResponse{State: s, Raft: s.raft, Took: time.Since(began)})
	})
	mux.HandleFunc("GET "+reportPath, c.serveReport)
	mux.HandleFunc("POST "+trailPath, c.serveTrail)
	mux.HandleFunc("POST "+announcePath, func(w http.ResponseWriter, r *http.Request) {
		var a announcement
		if readJSON(w, r, &a) {
			c.recordAnnouncement(a.Name)
			reply(w, struct{}{})
		}
	})
	mux.HandleFunc("POST "+prefixPath, c.whenReady(c.servePrefix))
	mux.HandleFunc("POST "+joinPath, c.whenReady(func(w http.ResponseWriter, r *http.Request) {
		var j joinRequest
		if !readJSON(w, r, &j) {
			return
		}
		if err := c.add(r.Context(), j); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		reply(w, c.describe())
	}))
}

// whenReady wraps a handler, so that requests get the status 503 until the store has started.
func (c *Cluster) whenReady(handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if isClosed(c.ready) {
			handler(w, r)
			return
		}
		message := errStarting.Error()
		// Tell the caller which machines this member is waiting for, unless the caller is trying to
		// join. A joining machine copies the answer into its own State.Waits. Two machines that
		// wait for each other would then quote each other in ever longer messages.
		if awaited := c.Self().Waits; awaited != "" && r.URL.Path != joinPath {
			message += "; it waits for " + awaited
		}
		http.Error(w, message, http.StatusServiceUnavailable)
	}
}

// readJSON parses the body of a request. If that fails, it answers 400 and returns false.
func readJSON(w http.ResponseWriter, r *http.Request, v any) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxJSON)).Decode(v)
	if err != nil {
		http.Error(w, "the request is malformed: "+err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	// Ignore the error: the caller notices a truncated response.
	_ = json.NewEncoder(w).Encode(v)
}

// call sends a request to the machine at an address. The request carries this member's identity.
func (c *Cluster) call(ctx context.Context, address, path string, request, response any) error {
	_, err := callJSON(ctx, c.client, address, path, request, response)
	return err
}

// callJSON is like exchangeJSON, but limits the call to callTimeout.
func callJSON(ctx context.Context, client *peers.Client, address, path string, request, response any) (peers.Greeting, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return exchangeJSON(ctx, client, address, path, request, response)
}

// exchangeJSON sends the request as JSON in a POST, or sends a GET if the request is nil. It
// decodes the JSON response, and returns the IDs of the process that has answered.
func exchangeJSON(ctx context.Context, client *peers.Client, address, path string, request, response any) (g peers.Greeting, err error) {
	var body io.Reader
	if request != nil {
		b, err := json.Marshal(request)
		if err != nil {
			return g, err
		}
		body = bytes.NewReader(b)
	}
	resp, err := client.Call(ctx, address, path, body)
	if err != nil {
		return g, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxJSON)).Decode(response); err != nil {
		return g, err
	}
	return peers.GreetingOf(resp.Header)
}

// answer is the result of probing an address.
type answer struct {
	address string
	hello   hello
	process uint64
	err     error // why the probe failed; after errTooOld, the other fields are valid
}

// probe asks the machine at an address for its identity. A machine with an unsupported version
// counts as a failure, so that this member never joins it or adopts its membership.
func (c *Cluster) probe(ctx context.Context, address string) answer {
	a := answer{address: address}
	g, err := callJSON(ctx, c.prober, address, helloPath, nil, &a.hello)
	if err == nil && g.Format < peers.OldestFormat {
		err = errTooOld
	}
	a.process, a.err = g.Process, err
	return a
}

// probeAll probes several addresses concurrently.
func (c *Cluster) probeAll(ctx context.Context, addresses []string) []answer {
	answers := make([]answer, len(addresses))
	var probes sync.WaitGroup
	for i, address := range addresses {
		probes.Go(func() { answers[i] = c.probe(ctx, address) })
	}
	probes.Wait()
	seen := map[ID]bool{}
	for _, a := range answers {
		if a.err == nil && seen[a.hello.Member] {
			// The same member has answered at two addresses, so a name may resolve to the wrong
			// machine. Close the idle connections, because they would still lead to that machine
			// after DNS is corrected.
			c.prober.Close()
		}
		seen[a.hello.Member] = true
	}
	return answers
}

func isForbidden(err error) bool {
	refusal, ok := errors.AsType[*peers.ResponseError](err)
	return ok && refusal.Status == http.StatusForbidden
}

// reason returns why a call failed, without the name of the machine.
func reason(err error) string {
	var refused *peers.ResponseError
	var network *net.OpError
	var call *os.SyscallError
	switch {
	case errors.As(err, &refused):
		return refused.Reason
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &network) && network.Timeout():
		return "timeout"
	case errors.As(err, &call) && network != nil && network.Addr != nil:
		return fmt.Sprintf("%s: %v", network.Addr, call.Err)
	case network != nil:
		return network.Err.Error()
	}
	if inner := errors.Unwrap(err); inner != nil {
		return inner.Error()
	}
	return err.Error()
}
