package main

import (
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// shaping describes the link to a slow registry. Zero values mean no limit.
type shaping struct {
	delay          time.Duration // of each response
	rate           int64         // bytes per second, which all responses share
	connectionRate int64         // bytes per second for each response
	breakEvery     int64         // all responses break off whenever this many more bytes were sent
	downtime       time.Duration // how long requests fail after a break
}

// slow is a registry whose responses are delayed, throttled, and broken off.
type slow struct {
	http.Handler
	shaping
	sent, open atomic.Int64 // the bytes of all responses, and the number of running ones

	mu                   sync.Mutex
	busyUntil, downUntil time.Time
}

func (s *slow) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.open.Add(1)
	defer s.open.Add(-1)
	time.Sleep(s.delay)
	s.Handler.ServeHTTP(&slowWriter{ResponseWriter: w, link: s, began: time.Now()}, r)
}

// schedule queues n bytes on the shared link, and returns when they will have crossed it.
func (s *slow) schedule(n int64) time.Time {
	if s.rate == 0 {
		return time.Time{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// A response that the scheduler has delayed may catch up by this much.
	const slack = 100 * time.Millisecond
	if earliest := time.Now().Add(-slack); s.busyUntil.Before(earliest) {
		s.busyUntil = earliest
	}
	s.busyUntil = s.busyUntil.Add(time.Duration(n) * time.Second / time.Duration(s.rate))
	return s.busyUntil
}

// carry counts n bytes of a response, unless the link has been down since the response began.
func (s *slow) carry(n int64, began time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if began.Before(s.downUntil) {
		return false
	}
	sent := s.sent.Add(n)
	if s.breakEvery > 0 && sent/s.breakEvery > (sent-n)/s.breakEvery {
		s.downUntil = time.Now().Add(s.downtime)
	}
	return true
}

type slowWriter struct {
	http.ResponseWriter
	link  *slow
	began time.Time
	sent  int64
}

// Unwrap lets a proxy flush.
func (w *slowWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *slowWriter) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, 256<<10) {
		if !w.link.carry(int64(len(part)), w.began) {
			panic(http.ErrAbortHandler)
		}
		n, err := w.ResponseWriter.Write(part)
		written += n
		if err != nil {
			return written, err
		}
		w.sent += int64(n)
		time.Sleep(time.Until(w.link.schedule(int64(n))))
		if rate := w.link.connectionRate; rate > 0 {
			time.Sleep(time.Until(w.began.Add(time.Duration(w.sent) * time.Second / time.Duration(rate))))
		}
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
