package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

const (
	helloPath  = "/members/hello"
	joinPath   = "/members/join"
	statePath  = "/members/state"
	rosterPath = "/members/roster"

	maxAnswer = 1 << 20 // bytes
)

// joining is what a machine sends to join, and joined the answer.
type joining struct {
	Member ID     `json:"member"`
	Name   string `json:"name"`
}

type joined struct {
	Cluster ID     `json:"cluster"`
	Roster  roster `json:"roster"`
}

// handle adds what other machines call.
func (c *Cluster) handle(mux *http.ServeMux) {
	peers.Handle(mux, c)
	handleContent(mux, c)
	c.handleCommands(mux)
	c.handleLocalReads(mux)
	mux.HandleFunc("GET "+helloPath, func(w http.ResponseWriter, _ *http.Request) { reply(w, c.hello.Load()) })
	mux.HandleFunc("GET "+statePath, func(w http.ResponseWriter, _ *http.Request) { reply(w, c.Self()) })
	mux.HandleFunc("GET "+rosterPath, func(w http.ResponseWriter, _ *http.Request) { reply(w, joined{c.hello.Load().Cluster, c.known()}) })
	mux.HandleFunc("POST "+joinPath, func(w http.ResponseWriter, r *http.Request) {
		var ask joining
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxAnswer)).Decode(&ask); err != nil || ask.Member == 0 {
			http.Error(w, "the request to join is damaged", http.StatusBadRequest)
			return
		}
		select {
		case <-c.ready:
		default:
			http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
			return
		}
		if err := c.add(r.Context(), ask.Member, ask.Name); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		reply(w, joined{c.hello.Load().Cluster, c.known()})
	})
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // the peer sees a broken answer
}

// get calls the machine at an address, and parses its answer.
func (c *Cluster) get(ctx context.Context, address, path string, body, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return callJSON(ctx, c.client, address, path, body, answer)
}

func callJSON(ctx context.Context, client *peers.Client, address, path string, body, answer any) error {
	var content io.Reader
	if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			return err
		}
		content = bytes.NewReader(b)
	}
	resp, err := client.Call(ctx, address, path, content)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(answer)
}

func (c *Cluster) ask(ctx context.Context, name string) (h hello, err error) {
	return h, c.get(ctx, name, helloPath, nil, &h)
}

// askAll asks the machines with some names what they are.
func (c *Cluster) askAll(ctx context.Context, names []string) []answer {
	answers := make([]answer, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() {
			h, err := c.ask(ctx, name)
			answers[i] = answer{name, h, err}
		})
	}
	all.Wait()
	seen := map[ID]bool{}
	for _, a := range answers {
		if a.err == nil && seen[a.hello.Member] {
			c.client.Close() // connections would outlive the correction of a name
		}
		seen[a.hello.Member] = true
	}
	return answers
}

// join asks the machine with a name to take this one into its cluster.
func (c *Cluster) join(ctx context.Context, through string, answers []answer) error {
	own := ""
	for _, a := range answers {
		if a.err == nil && a.hello.Member == c.own.Member {
			own = a.name
		}
	}
	if own == "" {
		return errors.New("none of the names leads to this machine")
	}
	var j joined
	if err := c.get(ctx, through, joinPath, joining{c.own.Member, own}, &j); err != nil {
		return err
	}
	c.setRoster(j.Roster)
	c.log.Info("this machine joins a cluster", "through", through)
	return c.belong(j.Cluster, false)
}
