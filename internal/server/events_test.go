package server_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/notifications"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
)

// All events are delivered once the endpoint recovers, even during a shutdown. Undeliverable events
// are logged without their headers.
func TestNotifications(t *testing.T) {
	log, _ := capture(t)
	var mu sync.Mutex
	broken := true
	var got []notifications.Event
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if broken {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		body, err := io.ReadAll(r.Body)
		require.NoError(t, err)
		var e struct{ Events []notifications.Event }
		require.NoError(t, json.Unmarshal(body, &e))
		require.Equal(t, "s3cr3t", r.Header.Get("Authorization"))
		require.Equal(t, notifications.EventsMediaType, r.Header.Get("Content-Type"))
		got = append(got, e.Events...)
	}))
	defer endpoint.Close()
	file := configFile{
		elliptics: onCluster(ellipticstest.Start(t)),
		more: fmt.Sprintf("log: {level: warn, accesslog: {disabled: true}}\n"+
			"notifications: {endpoints: [{name: e, url: %q, timeout: 1m, threshold: 3, backoff: 50ms, headers: {Authorization: [s3cr3t]}, ignore: {actions: [pull]}}]}", endpoint.URL),
	}
	r := run(t, file.load(t))
	content := []byte("hello")
	pushBlob(t, r.url, content)
	requireSoon(t, func() bool { return log.String() != "" }, "that it cannot be sent is in the log")
	mu.Lock()
	broken = false
	mu.Unlock()
	anonymous(t).Do("GET", r.url+"/v2/hello/blobs/"+digestOf(content), nil) // the configuration ignores this event
	anonymous(t).Do("DELETE", r.url+"/v2/hello/blobs/"+digestOf(content), nil)
	r.end(t)()
	mu.Lock()
	require.Len(t, got, 2)
	require.Equal(t, "push", got[0].Action)
	require.Equal(t, "hello", got[0].Target.Repository)
	require.Equal(t, digestOf(content), got[0].Target.Digest.String())
	require.EqualValues(t, len(content), got[0].Target.Size)
	require.Equal(t, "delete", got[1].Action)
	broken = true
	mu.Unlock()

	r = run(t, file.load(t))
	pushBlob(t, r.url, content)
	server.SetFlushTimeout(t, 100*time.Millisecond)
	r.end(t)()
	require.Contains(t, log.String(), "unsent event")
	require.Contains(t, log.String(), digestOf(content))
	require.NotContains(t, log.String(), "s3cr3t")
}

// Changes through the JSON API send the same events as changes through the OCI API. An endpoint
// gets only the events of its repositories.
func TestEventsOfAllRoutes(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var got []string
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var body struct{ Events []notifications.Event }
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&body))
		mu.Lock()
		defer mu.Unlock()
		for _, e := range body.Events {
			got = append(got, fmt.Sprintf("%s %s:%s@%s by %s with %s", e.Action, e.Target.Repository, e.Target.Tag, e.Target.Digest, e.Actor.Name, e.Request.Method))
		}
	}))
	defer receiver.Close()
	r := run(t, configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1)),
		more: fmt.Sprintf("notifications: {endpoints: [{name: e, url: %q, timeout: 1m, repositories: [shop/app], ignore: {untagged: true}}]}\n"+accessRules,
			receiver.URL, passwords(t, "alice")),
	}.load(t))
	post := func(path, body string) {
		as(t, "alice").Expect(http.StatusOK, "POST", r.url+path, []byte(body), "Content-Type", "application/json", "Accept", "application/json")
	}

	pushImage(t, r.url, "alice", "shop/other", "prod")
	d := pushImage(t, r.url, "alice", "shop/app", "prod")
	post("/ui/delete", `{"repository": "shop/app", "tag": ["prod"]}`)
	post("/ui/undelete", `{"repository": "shop/app", "tag": "prod"}`)
	r.end(t)() // A shutdown flushes the queue.
	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, []string{
		"push shop/app:prod@" + d + " by alice with PUT",
		"delete shop/app:prod@ by alice with POST",
		"push shop/app:prod@" + d + " by alice with POST",
	}, got)
}
