package main

import (
	"net"
	"net/http"
	"slices"
	"time"
)

const (
	slowDelay = 20 * time.Millisecond // the delay of each response
	slowRate  = 50 << 20              // bytes per second on each connection
)

// slow is a registry whose responses are delayed and throttled.
type slow struct{ http.Handler }

func (s *slow) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	time.Sleep(slowDelay)
	s.Handler.ServeHTTP(&slowWriter{ResponseWriter: w, began: time.Now()}, r)
}

type slowWriter struct {
	http.ResponseWriter
	began time.Time
	sent  int64
}

func (w *slowWriter) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, 256<<10) {
		n, err := w.ResponseWriter.Write(part)
		written += n
		if err != nil {
			return written, err
		}
		w.sent += int64(n)
		time.Sleep(time.Until(w.began.Add(time.Duration(w.sent) * time.Second / slowRate)))
	}
	return written, nil
}

func serveOn(address string, h http.Handler) (*http.Server, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	s := &http.Server{Addr: l.Addr().String(), Handler: h, ReadHeaderTimeout: time.Minute}
	go func() { _ = s.Serve(l) }()
	return s, nil
}
