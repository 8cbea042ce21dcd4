package main

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
)

const (
	bucketDelay = 20 * time.Millisecond
	bucketRate  = 80 << 20 // bytes per second on each connection
)

// bucketProxy makes a local S3 server as slow as one in a cloud, and counts requests.
type bucketProxy struct {
	next http.Handler

	// requests counts all finished requests. The others count only the finished uploads of one kind
	// of object.
	requests, blobPuts, snapshotPuts, sweepPuts atomic.Int64

	skipped atomic.Pointer[time.Time] // when skipDay was called
}

func newBucketProxy(endpoint *url.URL) *bucketProxy {
	p := &bucketProxy{}
	p.next = &httputil.ReverseProxy{
		// Leave the Host header unchanged, because the request's S3 signature covers it.
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = endpoint.Scheme, endpoint.Host },
		Transport: &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true},
		ErrorLog:  log.New(io.Discard, "", 0),
		ModifyResponse: func(r *http.Response) error {
			r.Body = &throttled{ReadCloser: r.Body}
			return p.ageListing(r)
		},
	}
	return p
}

func (p *bucketProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	time.Sleep(bucketDelay)
	r.Body = &throttled{ReadCloser: r.Body}
	p.next.ServeHTTP(w, r)
	p.requests.Add(1)
	switch {
	case r.Method != http.MethodPut:
	case strings.Contains(r.URL.Path, "/blobs/"):
		p.blobPuts.Add(1)
	case strings.Contains(r.URL.Path, "/snapshots/"):
		p.snapshotPuts.Add(1)
	case strings.Contains(r.URL.Path, "/sweeps/"):
		p.sweepPuts.Add(1)
	}
}

// skipDay makes the existing objects look a day older in all later listings. The backup schedules
// its daily cleanup by these dates.
func (p *bucketProxy) skipDay() { p.skipped.Store(new(time.Now())) }

const dateElement = "<LastModified>"

var listedDate = regexp.MustCompile(dateElement + "[^<]+")

func (p *bucketProxy) ageListing(r *http.Response) error {
	skipped := p.skipped.Load()
	if skipped == nil || !r.Request.URL.Query().Has("list-type") {
		return nil
	}
	listing, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	listing = listedDate.ReplaceAllFunc(listing, func(element []byte) []byte {
		date, err := time.Parse(time.RFC3339, string(element[len(dateElement):]))
		if err != nil || date.After(*skipped) {
			return element
		}
		return date.Add(-24*time.Hour).AppendFormat([]byte(dateElement), time.RFC3339Nano)
	})
	r.Body.Close()
	r.Body = io.NopCloser(bytes.NewReader(listing))
	r.Header.Del("Content-Length")
	return nil
}

// throttled limits the reading of an HTTP body to bucketRate bytes per second.
type throttled struct {
	io.ReadCloser
	began time.Time
	read  int64
}

func (t *throttled) Read(p []byte) (int, error) {
	if t.began.IsZero() {
		t.began = time.Now()
	}
	n, err := t.ReadCloser.Read(p)
	t.read += int64(n)
	time.Sleep(time.Until(t.began.Add(time.Duration(float64(t.read) / bucketRate * float64(time.Second)))))
	return n, err
}
