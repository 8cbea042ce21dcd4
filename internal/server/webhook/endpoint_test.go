package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

func (e *endpoint) sendSample() error {
	_, err := e.attempt(e.ctx, queuedEvent{body: []byte("event")})
	return err
}

// idleEndpoint returns an endpoint that sends only samples.
func idleEndpoint(c config.Endpoint) *endpoint { return newEndpoint(c, nil, task.NewRunner(nil)) }

// If an endpoint accepts no events, its queue stays bounded, and the dropped events are counted.
func TestLostEvents(t *testing.T) {
	n := newNotifier(io.Discard)
	n.addIdle(config.Endpoint{Name: "e"})
	for range 10 {
		n.Notify(nil, api.Event{User: strings.Repeat("x", 1<<20)})
	}
	require.EqualValues(t, 3, n.Lost(), "seven of 1 MiB and a little have room in 8 MiB")
}

func TestPullsAndBlobsMakeRoomForReleases(t *testing.T) {
	n := newNotifier(io.Discard)
	queue := n.addIdle(config.Endpoint{Name: "e"})
	for _, e := range []api.Event{
		{Action: api.ActionPull, Tags: []string{"sending"}},
		{Action: api.ActionPush, Tags: []string{"v1"}},
		{Action: api.ActionPush, Tags: []string{"blob"}, Blob: true},
		{Action: api.ActionPull, Tags: []string{"a", "b", "c", "d", "e"}},
		{Action: api.ActionPush, Tags: []string{"v2", "v3"}},
	} {
		e.User = strings.Repeat("x", 1<<20)
		n.Notify(nil, e)
	}
	var tags []string
	for _, e := range queue.events() {
		tags = append(tags, e.Tag)
	}
	require.Equal(t, []string{"sending", "v1", "b", "c", "d", "v2", "v3"}, tags)
	require.EqualValues(t, 3, n.Lost())
}

// If an endpoint redirects, the event either reaches the target of the redirect, or is treated as a
// failed delivery.
func TestEndpointThatRedirects(t *testing.T) {
	var got atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Path[1:])
		if status != 0 {
			http.Redirect(w, r, "/", status)
			return
		}
		got.Add(r.ContentLength)
	}))
	defer server.Close()
	for status, kept := range map[int]bool{301: false, 302: false, 303: false, 307: true, 308: true} {
		e := idleEndpoint(config.Endpoint{Name: "e", URL: server.URL + "/" + strconv.Itoa(status), Timeout: time.Minute})
		got.Store(0)
		err := e.sendSample()
		if kept {
			require.NoError(t, err)
			require.EqualValues(t, 5, got.Load())
		} else {
			require.ErrorContains(t, err, "configure the final URL")
		}
	}
}

func TestHeadersAfterRedirect(t *testing.T) {
	received := make(chan http.Header, 1)
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			http.Redirect(w, r, to, http.StatusTemporaryRedirect)
			return
		}
		received <- r.Header
	})
	configured, other := httptest.NewServer(handler), httptest.NewServer(handler)
	defer configured.Close()
	defer other.Close()
	for _, c := range []struct {
		to      string
		private *bool
		key     string
	}{
		{configured.URL, nil, "s3cr3t"},
		{other.URL, nil, ""},
		{other.URL, new(true), ""},
		{other.URL, new(false), "s3cr3t"},
	} {
		e := idleEndpoint(config.Endpoint{
			Name: "e", URL: configured.URL + "?to=" + c.to + "/s3cr3t", Timeout: time.Minute,
			Headers: http.Header{"x-api-key": {"s3cr3t"}, "content-type": {"application/json"}}, PrivateHeaders: c.private,
		})
		for range 2 {
			require.NoError(t, e.sendSample())
			header := <-received
			require.Equal(t, c.key, header.Get("X-Api-Key"), "%+v", c)
			require.Equal(t, "application/json", header.Get("Content-Type"))
		}
	}
}

func TestConfiguredHeadersReplaceDefaults(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "hooks.example.test", r.Host)
		assert.Equal(t, []string{"application/json"}, r.Header["Content-Type"])
		assert.Equal(t, "mine", r.UserAgent())
	}))
	defer server.Close()
	headers := http.Header{"host": {"hooks.example.test"}, "content-type": {"application/json"}, "User-Agent": {"mine"}}
	e := idleEndpoint(config.Endpoint{Name: "e", URL: server.URL, Timeout: time.Minute, Headers: headers})
	require.NoError(t, e.sendSample())
}

// receiverFunc is a receiver that needs no network, so that tests can use a fake clock.
type receiverFunc func(*http.Request) (status int, err error)

func (f receiverFunc) RoundTrip(r *http.Request) (*http.Response, error) {
	if trace := httptrace.ContextClientTrace(r.Context()); r.Host != "unreachable.test" {
		trace.WroteRequest(httptrace.WroteRequestInfo{})
	}
	status, err := f(r)
	if err != nil {
		return nil, err
	}
	header := http.Header{"Location": {r.URL.String()}, "Retry-After": r.URL.Query()["retry"]}
	return &http.Response{StatusCode: status, Body: http.NoBody, Request: r, Header: header}, nil
}

// A receiver fails on the first of two events for an hour. An event that it rejects must not hold
// back the second one, and an outage must lose neither.
func TestFailingReceiver(t *testing.T) {
	const refuses, hangs = -1, -2
	dropsAtOnce, dropsLater, keeps := []string{"second 0s"}, []string{"second 5m0s"}, []string{"first 1h0m0s", "second 1h0m0s"}
	for status, want := range map[int][]string{
		400: dropsAtOnce, 413: dropsAtOnce, 422: dropsAtOnce,
		401: dropsLater, 404: dropsLater, 500: dropsLater,
		301: keeps, 429: keeps, 503: keeps, refuses: keeps, hangs: keeps,
	} {
		t.Run(strconv.Itoa(status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var output bytes.Buffer
				n := newNotifier(&output)
				tasks, start := n.opt.Tasks, time.Now()
				var got []string
				c := config.Endpoint{Name: "e", URL: "http://user:s3cr3t@127.0.0.1/s3cr3t?key=s3cr3t", Format: "cloudevents", Backoff: 10 * time.Second}
				n.SetEndpoints([]config.Endpoint{c})
				e := n.endpoints[0]
				e.client.Transport = receiverFunc(func(r *http.Request) (int, error) {
					var received cloudEvent[cloudEventData]
					assert.NoError(t, json.NewDecoder(r.Body).Decode(&received))
					switch age := time.Since(start); {
					case received.Subject == "second" || age >= time.Hour:
						got = append(got, fmt.Sprint(received.Subject, " ", age.Truncate(time.Minute)))
						return http.StatusOK, nil
					case status == refuses:
						return 0, syscall.ECONNREFUSED
					case status == hangs:
						<-r.Context().Done()
						return 0, context.DeadlineExceeded
					}
					return status, nil
				})
				for _, name := range []string{"first", "second"} {
					n.Notify(nil, api.Event{Repository: name})
				}
				time.Sleep(30 * time.Minute)
				require.Equal(t, len(want) == 2, tasks.Statuses()[0].FailingFor() > 29*time.Minute)
				require.Equal(t, 2*(len(want)-1), e.queue.length())
				time.Sleep(time.Hour)
				e.stop()
				e.end(time.Now().Add(FlushTimeout))
				require.Equal(t, want, got)
				require.EqualValues(t, 2-len(want), n.Lost())
				require.Zero(t, tasks.Statuses()[0].FailingFor())
				require.Contains(t, output.String(), "task=webhook target=e")
				require.Equal(t, status == hangs, strings.Contains(output.String(), "raise the endpoint's timeout"))
				require.NotContains(t, output.String(), "s3cr3t")
			})
		})
	}
}

// attemptsAt returns the times of the attempts to send one event, which all get the same status.
func attemptsAt(c config.Endpoint, status int, e api.Event) (times []time.Duration) {
	n, began := newNotifier(io.Discard), time.Now()
	n.SetEndpoints([]config.Endpoint{c})
	n.endpoints[0].client.Transport = receiverFunc(func(*http.Request) (int, error) {
		times = append(times, time.Since(began))
		return status, nil
	})
	n.Notify(nil, e)
	time.Sleep(6 * time.Minute)
	n.Close()
	return times
}

func TestOnlyThePushOfATagWithCredentialsSurvives400(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const url = "http://receiver.test"
		for _, c := range []config.Endpoint{{URL: url, Secret: config.NewWebhookSecret()}, {URL: url, Headers: http.Header{"Authorization": {"s3cr3t"}}}} {
			times := attemptsAt(c, http.StatusBadRequest, pushTo("shop", "v1"))
			require.Equal(t, maxRetryTime, times[len(times)-1].Truncate(time.Minute))
			require.Len(t, attemptsAt(c, http.StatusBadRequest, pushTo("shop", "")), 1)
			require.Len(t, attemptsAt(c, http.StatusBadRequest, api.Event{Action: api.ActionDelete, Tags: []string{"v1"}}), 1)
		}
		require.Len(t, attemptsAt(config.Endpoint{URL: url}, http.StatusBadRequest, pushTo("shop", "v1")), 1)
	})
}

func TestAChatGetsOneMessageASecondAndNoMinorEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		chat := config.Endpoint{URL: "http://receiver.test", Format: "chat"}
		pushes := api.Event{Action: api.ActionPush, Tags: []string{"a", "b", "c"}}
		require.Equal(t, []time.Duration{0, time.Second, 2 * time.Second}, attemptsAt(chat, http.StatusOK, pushes))
		require.Equal(t, time.Second, attemptsAt(chat, http.StatusServiceUnavailable, pushes)[1])
		require.Empty(t, attemptsAt(chat, http.StatusOK, api.Event{Action: api.ActionPull}))
		require.Empty(t, attemptsAt(chat, http.StatusOK, api.Event{Action: api.ActionMount, Blob: true}))
	})
}

func TestRetryAfterIsHonoredUpToALimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for header, pause := range map[string]time.Duration{"60": time.Minute, "86400": maxRetryAfter, "0": 200 * time.Millisecond} {
			times := attemptsAt(config.Endpoint{URL: "http://receiver.test?retry=" + header}, http.StatusTooManyRequests, pushTo("shop", "v1"))
			require.Equal(t, pause, times[1], header)
		}
	})
}
