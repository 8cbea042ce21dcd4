// Package s3test provides S3 buckets for tests.
package s3test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Server is an S3 server on loopback that keeps the bucket "images" in memory.
type Server struct {
	// Options configure an s3.Client for this server. They select the prefix "production" in the
	// bucket, and a file with static credentials.
	Options s3.Options

	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
	clock     clock
}

// clock dates the objects. It implements gofakes3.TimeSource.
type clock struct{ ahead atomic.Int64 }

func (c *clock) Now() time.Time { return time.Now().UTC().Add(time.Duration(c.ahead.Load())) }

func (c *clock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// Advance moves the clock that dates new objects forward.
func (s *Server) Advance(d time.Duration) { s.clock.ahead.Add(int64(d)) }

// NewServer starts a Server, which stops at the end of the test.
func NewServer(t testing.TB) *Server {
	s := new(Server)
	backend := s3mem.New(s3mem.WithTimeSource(&s.clock))
	require.NoError(t, backend.CreateBucket("images"))
	fake := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := s.intercept.Load(); f == nil || *f == nil || !(*f)(w, r) {
			fake.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	s.Options = s3.Options{URL: "s3://images/production", Endpoint: server.URL, Region: "us-east-1", Credentials: filepath.Join(t.TempDir(), "credentials")}
	require.NoError(t, os.WriteFile(s.Options.Credentials, []byte("[default]\naws_access_key_id = test\naws_secret_access_key = S3CRET\n"), 0o600))
	return s
}

// Client returns an s3.Client for this server, configured with s.Options.
func (s *Server) Client(t testing.TB) s3.Client {
	c, err := s3.New(s.Options)
	require.NoError(t, err)
	return c
}

// Intercept passes each request to f first. If f returns true, it has answered the request, and the
// server does not handle it. A nil f ends the interception.
func (s *Server) Intercept(f func(http.ResponseWriter, *http.Request) bool) { s.intercept.Store(&f) }

// Refuse answers all requests with an error of the S3 protocol, until Intercept is called.
func (s *Server) Refuse(status int, code string) {
	s.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(status)
		_, _ = w.Write([]byte("<Error><Code>" + code + "</Code><Message>refused\n\tby the test</Message></Error>"))
		return true
	})
}
