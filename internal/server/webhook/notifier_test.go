package webhook

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// The URL in an event is the one that the client would use, even if there is no client.
func TestTargetURL(t *testing.T) {
	d := digest.FromString("")
	proxied := httptest.NewRequest(http.MethodGet, "http://registry.lan:5603/", nil)
	proxied.Header.Set("X-Forwarded-Proto", "https")
	for _, c := range []struct {
		request *http.Request
		public  *url.URL
		blob    bool
		want    string
	}{
		{request: httptest.NewRequest(http.MethodGet, "http://registry.lan:5603/", nil), blob: true, want: "http://registry.lan:5603/prefix/v2/app/blobs/"},
		{request: proxied, want: "https://registry.lan:5603/prefix/v2/app/manifests/"},
		{public: &url.URL{Scheme: "https", Host: "registry.example.com", Path: "/oci"}, want: "https://registry.example.com/oci/v2/app/manifests/"},
		{want: "https://reg1:5000/prefix/v2/app/manifests/"},
	} {
		queue := &endpoint{format: formatNamed("cloudevents"), sharedBytes: new(atomic.Int64)}
		n := &Notifier{endpoints: []*endpoint{queue}, public: c.public, prefix: "/prefix/", scheme: "https"}
		n.source.Addr = "reg1:5000"
		n.Notify(c.request, api.Event{Action: api.ActionPush, Repository: "app", Digest: d, Blob: c.blob})
		var got cloudEvent
		require.NoError(t, json.Unmarshal(queue.next().body, &got))
		require.Equal(t, c.want+d.String(), got.Data.URL)
	}
}

func TestTagPatterns(t *testing.T) {
	d := digest.FromString("")
	pushed := append([]string{"v1", "buildcache"}, images.AttachedTags(d)...)
	sent := func(patterns ...string) (events []string) {
		queue := &endpoint{Endpoint: config.Endpoint{Tags: patterns}, format: formatNamed("cloudevents"), sharedBytes: new(atomic.Int64)}
		n := &Notifier{endpoints: []*endpoint{queue}}
		for _, e := range []api.Event{
			{Action: api.ActionPush, Tags: pushed},
			{Action: api.ActionPush},
			{Action: api.ActionPush, Blob: true},
			{Action: api.ActionDelete, Tags: []string{"v0", "old"}},
			{Action: api.ActionVulnerability},
		} {
			e.Repository = "app"
			e.Digest = d
			n.Notify(nil, e)
		}
		for _, queued := range queue.waiting {
			var got cloudEvent
			require.NoError(t, json.Unmarshal(queued.body, &got))
			events = append(events, strings.TrimPrefix(got.Type, "elliptics-registry.image.")+" "+got.Data.Tag)
		}
		return events
	}
	require.Equal(t, []string{"push v1", "delete v0", "vulnerability "}, sent("v*"))
	require.Equal(t, []string{"push v1", "push buildcache", "delete v0", "delete old", "vulnerability "}, sent("*"))
	require.Len(t, sent(), len(pushed)+5)
}
