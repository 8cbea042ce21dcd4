package webhook

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// addIdle adds an endpoint that never sends, and returns its queue.
func (n *Notifier) addIdle(c config.Endpoint) *queue {
	q := n.queueOf(owner{Name: c.Name, Format: formatNamed(c.Format).name})
	n.endpoints = append(n.endpoints, newEndpoint(c, q, n.opt.Tasks))
	return q
}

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
		n := newNotifier(io.Discard)
		n.opt.Public = c.public
		n.prefix = "/prefix/"
		n.scheme = "https"
		queue := n.addIdle(config.Endpoint{Format: "cloudevents"})
		n.source.Addr = "reg1:5000"
		n.Notify(c.request, api.Event{Action: api.ActionPush, Repository: "app", Digest: d, Blob: c.blob})
		var got cloudEvent[cloudEventData]
		require.NoError(t, json.Unmarshal(queue.next().body, &got))
		require.Equal(t, c.want+d.String(), got.Data.URL)
	}
}

func TestTagPatterns(t *testing.T) {
	d := digest.FromString("")
	pushed := append([]string{"v1", "buildcache"}, images.AttachedTags(d)...)
	sent := func(patterns ...string) (events []string) {
		n := newNotifier(io.Discard)
		queue := n.addIdle(config.Endpoint{Tags: patterns, Format: "cloudevents"})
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
			var got cloudEvent[cloudEventData]
			require.NoError(t, json.Unmarshal(queued.body, &got))
			events = append(events, strings.TrimPrefix(got.Type, "elliptics-registry.image.")+" "+got.Data.Tag)
		}
		return events
	}
	require.Equal(t, []string{"push v1", "delete v0", "vulnerability "}, sent("v*"))
	require.Equal(t, []string{"push v1", "push buildcache", "delete v0", "delete old", "vulnerability "}, sent("*"))
	require.Len(t, sent(), len(pushed)+5)
}

func chatText(t *testing.T, host string, e api.Event) string {
	n := newNotifier(io.Discard)
	queue := n.addIdle(config.Endpoint{Format: "chat"})
	r := httptest.NewRequest(http.MethodPut, "/", nil).WithContext(t.Context())
	r.Host = host
	n.Notify(r, e)
	var body map[string]string
	require.NoError(t, json.Unmarshal(queue.next().body, &body))
	require.Len(t, body, 1)
	return body["text"]
}

func TestChatSentences(t *testing.T) {
	d := digest.FromString("")
	image := ": http://reg1/ui/image/shop/app%40" + string(d)
	for want, e := range map[string]api.Event{
		"`alice` pushed `shop/app:1.0`" + image:                                          {Action: api.ActionPush, User: "alice", Tags: []string{"1.0"}},
		"An anonymous client deleted `shop/app:1.0`: http://reg1/ui/repository/shop/app": {Action: api.ActionDelete, Tags: []string{"1.0"}},
		"A scan found 150 new critical vulnerabilities in the manifest `sha256:e3b0c44298fc` in `shop/app`" + image: {
			Action: api.ActionVulnerability, Findings: make([]scan.Finding, 150),
		},
	} {
		e.Repository = "shop/app"
		e.Digest = d
		require.Equal(t, want, chatText(t, "reg1", e))
	}
}

func FuzzChatTextStaysText(f *testing.F) {
	for _, text := range []string{"<!channel>", "@here", "a` *b* `", "[a](http://b.test)", "a\n# b", "a__b__c", "&lt;", "~town-square", "\u202e", "\xff"} {
		f.Add(text)
	}
	plain := regexp.MustCompile("^`[^`<>&@\\pC]+` pushed `[^`<>&@\\pC]+`: http://[A-Za-z0-9%.:/\\[\\]-]+$")
	f.Fuzz(func(t *testing.T, text string) {
		text = "a" + text[:min(len(text), 1000)]
		require.Regexp(t, plain, chatText(t, text, api.Event{Action: api.ActionPush, User: text, Repository: text, Tags: []string{text}}))
	})
}
