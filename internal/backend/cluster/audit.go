package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

const (
	trailPath = "/members/trail"
	// maxTrailAnswer limits a member's answer, which is a file or a listing, in bytes.
	maxTrailAnswer = 32 << 20
)

// TrailFunc answers a request for a member's audit trail. The cluster requires only that the
// request is JSON.
type TrailFunc = func(ctx context.Context, request []byte) ([]byte, error)

// ServeTrail sets the function that answers the other members.
func (c *Cluster) ServeTrail(answer TrailFunc) { c.trail.Store(&answer) }

// OtherTrails returns a function for each other member, by name, that asks for that member's trail.
// They need no quorum, and their errors are clauses for the operator.
func (c *Cluster) OtherTrails() map[string]TrailFunc {
	own := c.identity()
	trails := make(map[string]TrailFunc)
	for _, m := range c.membership().Members {
		if m.ID != own.Member && m.ID != own.Replaces {
			trails[displayName(m.Name)] = func(ctx context.Context, request []byte) ([]byte, error) { return c.askForTrail(ctx, m.ID, request) }
		}
	}
	return trails
}

func (c *Cluster) askForTrail(ctx context.Context, id ID, request []byte) (answer []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	response, err := c.network.Call(ctx, uint64(id), trailPath, bytes.NewReader(request))
	if err == nil {
		defer response.Body.Close()
		answer, err = io.ReadAll(io.LimitReader(response.Body, maxTrailAnswer))
	}
	if err != nil {
		return nil, fmt.Errorf("it did not answer (%s)", reason(err))
	}
	return answer, nil
}

func (c *Cluster) serveTrail(w http.ResponseWriter, r *http.Request) {
	var request json.RawMessage
	if !readJSON(w, r, &request) {
		return
	}
	serve := c.trail.Load()
	if serve == nil {
		http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
		return
	}
	answer, err := (*serve)(r.Context(), request)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_, _ = w.Write(answer) // The caller notices a truncated response.
}
