package traffic

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

func refusalsWithoutStorage(hasLogins bool) *refusals {
	known := ReadHabits(&config.Settings{Config: new(config.Config)})
	return &refusals{Habits: known, hasLogins: hasLogins}
}

func TestSuccessAllocatesNothingInTheFailures(t *testing.T) {
	f, r := NewFailures(), refusalsWithoutStorage(true)
	path := "/v2/app/manifests/sha256:" + strings.Repeat("0", 64)
	x := &observe.Exchange{Request: httptest.NewRequest(http.MethodGet, path, nil), Route: "manifest", User: "alice", Status: http.StatusOK}
	require.Zero(t, testing.AllocsPerRun(100, func() {
		f.Ended(x)
		r.Ended(x)
	}))
}

// A response that the server breaks off is a failure, although its status is 200.
func TestBrokenResponseIsAFailure(t *testing.T) {
	f := NewFailures()
	handler := observe.Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusOK)
		panic(http.ErrAbortHandler)
	}), "", observe.TrustedProxies{}, []observe.Observer{f})
	require.Panics(t, func() {
		handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v2/app/blobs/sha256:0", nil))
	})
	entries := f.Requests.Entries()
	require.Len(t, entries, 1)
	require.Equal(t, "an incomplete response", entries[0].Message)
}

// exhaustedListener has run out of file descriptors once, and is then closed.
type exhaustedListener struct {
	net.Listener
	hasFailed bool
}

func (l *exhaustedListener) Accept() (net.Conn, error) {
	if l.hasFailed {
		return nil, net.ErrClosed
	}
	l.hasFailed = true
	return nil, &net.OpError{Op: "accept", Net: "tcp", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
}

func (*exhaustedListener) Close() error { return nil }

// The failure is recognized by the wording of net/http, which a new version of Go may change.
func TestAcceptErrorIsAFailure(t *testing.T) {
	f := NewFailures()
	s := &http.Server{ErrorLog: observe.ServerLog(failure.Counting(slog.New(slog.DiscardHandler), f.Logged, f.Warned), func() { t.Error("no certificate has failed") })}
	s.ErrorLog.Print("http: TLS handshake error from 192.0.2.1:1: EOF")
	require.ErrorIs(t, s.Serve(new(exhaustedListener)), net.ErrClosed)
	entries := f.Logged.Entries()
	require.Len(t, entries, 1)
	require.Contains(t, entries[0].Message, "limit of open files")
}

func TestOnlyBadCertificatesCountAsFailedHandshakes(t *testing.T) {
	r := refusalsWithoutStorage(false)
	r.regressions.SetLimits(failure.Limits{Count: 1, Quiet: time.Hour})
	succeed := func(route string) {
		r.Ended(&observe.Exchange{Request: httptest.NewRequest(http.MethodGet, "/", nil), Route: route, Status: http.StatusOK, Began: time.Now()})
	}
	log := observe.ServerLog(slog.New(slog.DiscardHandler), r.HandshakeFailed)
	succeed("base")
	log.Print("http: TLS handshake error from 192.0.2.1:1: EOF")
	require.Empty(t, r.regressions.Persistent())
	log.Print("http: TLS handshake error from 192.0.2.1:1: tls: client didn't provide a certificate")
	succeed(observe.OwnRoute(observe.LocalStatusPath))
	require.Len(t, r.regressions.Persistent(), 1)
	succeed("base")
	require.Empty(t, r.regressions.Persistent())
}

// A browser aborts a handshake before it passes its warning about a private certificate.
func TestSignedInBrowserEndsOnlyTheNoticeOfFailedHandshakes(t *testing.T) {
	r := refusalsWithoutStorage(true)
	r.regressions.SetLimits(failure.Limits{Count: 1, Quiet: time.Hour})
	get := func(route, user, accept string, status int) {
		request := httptest.NewRequest(http.MethodGet, "/", nil)
		request.Header.Set("Accept", accept)
		r.Ended(&observe.Exchange{Request: request, Route: route, User: user, Status: status, Began: time.Now()})
	}
	get("manifest", "alice", "", http.StatusOK)
	r.HandshakeFailed()
	get("page", "", "text/html", http.StatusOK)
	get("page", "alice", "application/json", http.StatusOK)
	require.Len(t, r.regressions.Persistent(), 1, "strangers and the status command do not count")
	get("page", "alice", "text/html", http.StatusOK)
	require.Empty(t, r.regressions.Persistent())

	get("manifest", "", "", http.StatusUnauthorized)
	get("page", "alice", "text/html", http.StatusOK)
	require.Len(t, r.regressions.Persistent(), 1, "a cookie passes a proxy that drops logins")
}

func TestMonitorWithoutACertificateIsOnlyANotice(t *testing.T) {
	r := refusalsWithoutStorage(false)
	r.regressions.SetLimits(failure.Limits{Count: 1, Quiet: time.Hour})
	request := httptest.NewRequest(http.MethodGet, "https://registry.test/v2/", nil)
	request.RemoteAddr = "192.0.2.1:1"
	request.TLS.VerifiedChains = [][]*x509.Certificate{nil}
	r.Ended(&observe.Exchange{Request: request, Route: "base", Status: http.StatusOK, Began: time.Now()})
	log := observe.ServerLog(slog.New(slog.DiscardHandler), r.HandshakeFailed)
	log.Print("http: TLS handshake error from 192.0.2.7:1: tls: client didn't provide a certificate")
	list, err := (&Watcher{refusals: r}).refusalProblems(t.Context())
	require.NoError(t, err)
	require.Len(t, list, 1)
	require.Equal(t, problem.Notice, list[0].Severity)
}

func TestPullOfAnExpiredImageIsARegression(t *testing.T) {
	for deleter, want := range map[gc.Deleter]int{gc.Rule: 1, gc.Client: 0, gc.Nobody: 0} {
		r := refusalsWithoutStorage(false)
		r.regressions.SetLimits(failure.Limits{Count: 1, Quiet: time.Hour})
		r.deleterOf = func(context.Context, string, string) (gc.Deleter, error) { return deleter, nil }
		for _, status := range []int{http.StatusOK, http.StatusNotFound} {
			r.Ended(&observe.Exchange{Request: httptest.NewRequest(http.MethodGet, "/v2/app/manifests/1", nil), Route: "manifest", Status: status, Began: time.Now()})
		}
		require.Len(t, r.regressions.Persistent(), want)
	}
}

func TestFailureNamesTheErrorOfTheBucket(t *testing.T) {
	f := NewFailures()
	err := fmt.Errorf("private-name: %w: grant the permission s3:GetObject", images.ErrBucketUnavailable)
	f.Ended(&observe.Exchange{Request: httptest.NewRequest(http.MethodGet, "/", nil), Route: "blob", Status: http.StatusServiceUnavailable, Err: err})
	require.Equal(t, "status 503 because the bucket is unavailable: grant the permission s3:GetObject", f.Requests.Entries()[0].Message)
}
