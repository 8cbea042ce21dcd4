package remote_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
)

const never = 24 * time.Hour

var slowLayer = images.Reference{Digest: digest.FromString("layer"), Size: 5}

// busyUpstream delays every response except those to heartbeats.
type busyUpstream struct {
	delay           time.Duration
	heartbeatStatus int
	upFor           time.Duration // later heartbeats get no response
	heartbeats      atomic.Int64
}

func (b *busyUpstream) serve(t *testing.T) *linktest.Link {
	began := time.Now()
	return linktest.Serve(t, linktest.Options{}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v2/" && time.Since(began) < b.upFor:
			b.heartbeats.Add(1)
			w.WriteHeader(b.heartbeatStatus)
		case r.URL.Path == "/v2/":
			<-r.Context().Done()
		case strings.HasPrefix(r.URL.Path, "/v2/redirected/"):
			http.Redirect(w, r, "http://127.0.0.2:1/blobs/1", http.StatusTemporaryRedirect)
		case sleep.For(r.Context(), b.delay) == nil:
			w.Header().Set("Content-Length", "5")
			w.Write([]byte("layer"))
		}
	}))
}

func TestHeartbeatsExtendTheWaitForABlob(t *testing.T) {
	requests := map[string]func(context.Context, *remote.Endpoint, string) error{
		"HEAD": func(ctx context.Context, u *remote.Endpoint, repository string) error {
			_, err := u.Size(ctx, repository, slowLayer.Digest)
			return err
		},
		"GET": func(ctx context.Context, u *remote.Endpoint, repository string) error {
			content, _, err := u.Download(ctx, repository, slowLayer.Digest, 0)
			if err != nil {
				return err
			}
			return content.Close()
		},
	}
	for _, c := range []struct {
		name, repository   string
		status             int
		delay, upFor, want time.Duration
	}{
		{"busy", "app", http.StatusOK, 9 * time.Minute, never, 9 * time.Minute},
		{"busy, with logins", "app", http.StatusUnauthorized, 9 * time.Minute, never, 9 * time.Minute},
		{"busy forever", "app", http.StatusOK, never, never, remote.MaxHeaderWait},
		{"silent", "app", http.StatusOK, never, 0, 30 * time.Second},
		{"failing", "app", http.StatusBadGateway, never, never, 30 * time.Second},
		{"silent after a minute", "app", http.StatusOK, never, 61 * time.Second, 90 * time.Second},
		{"silent target of a redirect", "redirected", http.StatusOK, never, never, 30 * time.Second},
	} {
		for method, request := range requests {
			t.Run(c.name+"/"+method, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					upstream := &busyUpstream{delay: c.delay, heartbeatStatus: c.status, upFor: c.upFor}
					u, err := remote.NewEndpoint(remote.EndpointOptions{URL: linktest.URL, Dial: upstream.serve(t).Dial})
					require.NoError(t, err)
					defer u.Close()
					began := time.Now()
					err = request(t.Context(), u, c.repository)
					require.Equal(t, c.want, time.Since(began))
					if c.want == c.delay {
						require.NoError(t, err)
						return
					}
					var failed *remote.Error
					require.ErrorAs(t, err, &failed)
					status, _, _ := failed.Failure()
					require.Equal(t, http.StatusGatewayTimeout, status)
				})
			})
		}
	}
}

func TestOverdueRequestIsSentOnceMore(t *testing.T) {
	type response struct {
		delay  time.Duration
		status int
	}
	const second = time.Second
	lost := response{never, http.StatusOK}
	for _, c := range []struct {
		name      string
		responses []response
		want      time.Duration
		succeeds  bool
	}{
		{"in time", []response{{29 * second, 200}}, 29 * second, true},
		{"the first is lost", []response{lost, {second, 200}}, 31 * second, true},
		{"the second is lost", []response{{100 * second, 200}, lost}, 100 * second, true},
		{"both succeed at once", []response{{40 * second, 200}, {10 * second, 200}}, 40 * second, true},
		{"the second is refused", []response{{100 * second, 200}, {0, 403}}, 100 * second, true},
		{"the second fails", []response{{100 * second, 200}, {0, 500}}, 100 * second, true},
		{"a proxy gives up on the first", []response{{60 * second, 504}, {50 * second, 200}}, 80 * second, true},
		{"the first is refused", []response{{40 * second, 403}, lost}, 40 * second, false},
		{"both are lost", []response{lost, lost}, remote.MaxHeaderWait, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var requests, open atomic.Int64
				link := linktest.Serve(t, linktest.Options{}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/v2/" {
						return
					}
					open.Add(1)
					defer open.Add(-1)
					response := c.responses[requests.Add(1)-1]
					if sleep.For(r.Context(), response.delay) == nil {
						w.WriteHeader(response.status)
						w.Write([]byte("layer"))
					}
				}))
				u, err := remote.NewEndpoint(remote.EndpointOptions{URL: linktest.URL, Dial: link.Dial})
				require.NoError(t, err)
				defer u.Close()
				began := time.Now()
				content, _, err := u.Download(t.Context(), "app", slowLayer.Digest, 0)
				require.Equal(t, c.want, time.Since(began))
				require.Equal(t, c.succeeds, err == nil, err)
				synctest.Wait()
				require.EqualValues(t, len(c.responses), requests.Load())
				require.Zero(t, open.Load(), "the other request is closed")
				if c.succeeds {
					defer content.Close()
					require.NoError(t, iotest.TestReader(content, []byte("layer")))
				}
			})
		})
	}
}

func TestRateLimitOfARepeatedRequestPausesNoOtherDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		link := linktest.Serve(t, linktest.Options{}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v2/" {
				return
			}
			switch requests.Add(1) {
			case 1:
				time.Sleep(40 * time.Second)
			case 2:
				w.Header().Set("Retry-After", "600")
				w.WriteHeader(http.StatusTooManyRequests)
			}
			w.Write([]byte("layer"))
		}))
		u, err := remote.NewEndpoint(remote.EndpointOptions{URL: linktest.URL, Dial: link.Dial})
		require.NoError(t, err)
		defer u.Close()
		for _, repository := range []string{"slow", "other"} {
			content, _, err := u.Download(t.Context(), repository, slowLayer.Digest, 0)
			require.NoError(t, err, repository)
			require.NoError(t, content.Close())
		}
		require.EqualValues(t, 3, requests.Load())
	})
}

func TestWaitingRequestsShareHeartbeatsAndAreNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A response at the instant of a heartbeat might cancel it, and so cause another one.
		const delay = 5*time.Minute + time.Second/2
		upstream := &busyUpstream{delay: delay, heartbeatStatus: http.StatusOK, upFor: never}
		client, err := remote.NewClient(remote.ClientOptions{URL: linktest.URL, Dial: upstream.serve(t).Dial})
		require.NoError(t, err)
		defer client.Close()
		var requests sync.WaitGroup
		for range 10 {
			requests.Go(func() {
				_, err := client.Size(t.Context(), "app", slowLayer)
				assert.NoError(t, err)
			})
			requests.Go(func() {
				content, err := client.Blob(t.Context(), "app", slowLayer, 0)
				if assert.NoError(t, err) {
					content.Close()
				}
			})
			time.Sleep(time.Second)
		}
		time.Sleep(4 * time.Minute)
		require.Less(t, client.Stalled(), 30*time.Second)
		requests.Wait()
		require.EqualValues(t, 20, upstream.heartbeats.Load(), "one in 15 seconds")
	})
}

func TestTheLongestWaitIsRepeatedOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		upstream := &busyUpstream{delay: never, heartbeatStatus: http.StatusOK, upFor: never}
		client, err := remote.NewClient(remote.ClientOptions{URL: linktest.URL, Dial: upstream.serve(t).Dial, Attempts: 6})
		require.NoError(t, err)
		defer client.Close()
		began := time.Now()
		_, err = client.Blob(t.Context(), "app", slowLayer, 0)
		require.Error(t, err)
		require.Equal(t, 2*remote.MaxHeaderWait, time.Since(began).Truncate(time.Minute))
	})
}
