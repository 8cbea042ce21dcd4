package api

import (
	"net/http"
	"time"
)

// Recorder is an http.ResponseWriter that logs how its request was served. A Handler finds it by
// following Unwrap methods, as http.ResponseController does.
type Recorder interface {
	// RecordError reports why the request has failed.
	RecordError(err error)
	// RecordCached reports when a Proxy stored the manifest or blob that it sends. The time is zero
	// if the content is not stored yet.
	RecordCached(at time.Time)
}

// recorderOf returns the Recorder that w wraps, or nil.
func recorderOf(w http.ResponseWriter) Recorder {
	switch w := w.(type) {
	case Recorder:
		return w
	case interface{ Unwrap() http.ResponseWriter }:
		return recorderOf(w.Unwrap())
	}
	return nil
}

func (c *call) recordCached(at time.Time) {
	if _, isProxy := c.h.store.(Proxy); !isProxy {
		return
	}
	if s, ok := c.h.store.(Renamer); ok && !s.HasUpstream(c.r.Context(), c.route.name) {
		return
	}
	if r := recorderOf(c.w); r != nil {
		r.RecordCached(at)
	}
}
