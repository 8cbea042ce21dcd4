package server_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/notifications"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// envelope is the body of a request in Distribution's format.
type envelope struct{ Events []notifications.Event }

// All events are delivered once the endpoint recovers, even during a shutdown. Undeliverable events
// are logged without their headers.
func TestNotifications(t *testing.T) {
	log, _ := capture(t)
	endpoint, received := newReceiver(t)
	repair := endpoint.failWith(respondWith(http.StatusServiceUnavailable))
	file := configFile{
		elliptics: oneGroup(t),
		more: fmt.Sprintf("log: {level: warn, accesslog: {disabled: true}}\n"+
			"notifications: {endpoints: [{name: e, url: %q, timeout: 1m, threshold: 3, backoff: 50ms, headers: {Authorization: [s3cr3t]}, ignore: {actions: [pull]}}]}", endpoint.url),
	}
	r := file.start(t)
	content := []byte("hello")
	pushBlob(t, r.url, content)
	requireSoon(t, func() bool { return log.String() != "" }, "that it cannot be sent is in the log")
	repair()
	anonymous(t).Do("GET", r.url+"/v2/hello/blobs/"+digestOf(content), nil) // the configuration ignores this event
	anonymous(t).Do("DELETE", r.url+"/v2/hello/blobs/"+digestOf(content), nil)
	r.stop()
	var got []notifications.Event
	for _, d := range received() {
		require.Equal(t, "s3cr3t", d.header.Get("Authorization"))
		require.Equal(t, notifications.EventsMediaType, d.header.Get("Content-Type"))
		got = append(got, registrytest.Decode[envelope](t, d.body).Events...)
	}
	require.Len(t, got, 2)
	require.Equal(t, "push", got[0].Action)
	require.Equal(t, "hello", got[0].Target.Repository)
	require.Equal(t, digestOf(content), got[0].Target.Digest.String())
	require.EqualValues(t, len(content), got[0].Target.Size)
	require.Equal(t, "delete", got[1].Action)

	endpoint.failWith(respondWith(http.StatusServiceUnavailable))
	r.restart()
	pushBlob(t, r.url, content)
	server.SetFlushTimeout(t, 100*time.Millisecond)
	r.stop()
	require.Contains(t, log.String(), "unsent event")
	require.Contains(t, log.String(), digestOf(content))
	require.NotContains(t, log.String(), "s3cr3t")
}

// Changes through the JSON API send the same events as changes through the OCI API. An endpoint
// gets only the events of its repositories.
func TestEventsOfAllRoutes(t *testing.T) {
	t.Parallel()
	receiver, received := newReceiver(t)
	r := configFile{
		elliptics: oneGroup(t),
		more: fmt.Sprintf("notifications: {endpoints: [{name: e, url: %q, timeout: 1m, repositories: [shop/app], ignore: {untagged: true}}]}\n"+accessRules,
			receiver.url, passwords(t, "alice")),
	}.start(t)

	pushImage(t, r.url, "alice", "shop/other", "prod")
	d := pushImage(t, r.url, "alice", "shop/app", "prod")
	as(t, "alice").PostJSON(http.StatusOK, r.url+"/ui/delete", `{"repository": "shop/app", "tag": ["prod"]}`)
	as(t, "alice").PostJSON(http.StatusOK, r.url+"/ui/undelete", `{"repository": "shop/app", "tag": "prod"}`)
	r.stop() // A shutdown flushes the queue.
	var got []string
	for _, d := range received() {
		for _, e := range registrytest.Decode[envelope](t, d.body).Events {
			got = append(got, fmt.Sprintf("%s %s:%s@%s by %s with %s", e.Action, e.Target.Repository, e.Target.Tag, e.Target.Digest, e.Actor.Name, e.Request.Method))
		}
	}
	require.Equal(t, []string{
		"push shop/app:prod@" + d + " by alice with PUT",
		"delete shop/app:prod@ by alice with POST",
		"push shop/app:prod@" + d + " by alice with POST",
	}, got)
}
