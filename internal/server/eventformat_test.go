package server_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// manualBlocks returns the text of a page of the manual, and the page's Markdown code blocks that
// are in the given language.
func manualBlocks(t *testing.T, name, language string) (page string, blocks []string) {
	t.Helper()
	text := filetest.Read(t, "../../docs/"+name)
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, m[1])
	}
	return text, blocks
}

type delivery struct {
	method string
	header http.Header
	body   string
}

// newReceiver starts a webhook endpoint. The function returns the requests that it has got so far.
func newReceiver(t *testing.T) (*flakyServer, func() []delivery) {
	var mu sync.Mutex
	var list []delivery
	receiver := newFlakyServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		mu.Lock()
		defer mu.Unlock()
		list = append(list, delivery{r.Method, r.Header, string(body)})
	}))
	return receiver, func() []delivery {
		mu.Lock()
		defer mu.Unlock()
		return list
	}
}

// deliveries starts a registry with one notification endpoint, whose host is replaced with a local
// receiver. It pushes, pulls, and deletes an image, and returns the requests that the receiver got.
func deliveries(t *testing.T, notifications string) []delivery {
	t.Helper()
	receiver, received := newReceiver(t)
	address := regexp.MustCompile(`url: https?://[^/]+(\S*)`)
	require.Len(t, address.FindAllString(notifications, -1), 1)
	r := configFile{
		http: "host: https://registry.example.com", elliptics: oneGroup(t),
		more: address.ReplaceAllString(notifications, "url: "+receiver.url+"${1}\n      timeout: 1m") + fmt.Sprintf(accessRules, passwords(t, "alice")),
	}.start(t)
	pushImage(t, r.url, "alice", "shop/checkout", "1.4.2")
	for _, method := range []string{"GET", "DELETE"} {
		resp := as(t, "alice").Do(method, r.url+"/v2/shop/checkout/manifests/1.4.2", nil, "Accept", "application/vnd.oci.image.manifest.v1+json")
		require.Less(t, resp.StatusCode, 300, "%s", resp.Content)
	}
	r.stop() // A shutdown flushes the queue.
	return received()
}

// requireSameEvent compares two events, except for the values that differ between runs.
func requireSameEvent(t *testing.T, want, got string) {
	t.Helper()
	variable := regexp.MustCompile(`"(id|instanceID|time|timestamp|addr|host|useragent)": ?"[^"]+"`)
	require.JSONEq(t, variable.ReplaceAllString(want, `"$1": ""`), variable.ReplaceAllString(got, `"$1": ""`))
}

func TestWebhookSamplesMatchRealEvents(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	page, configs := manualBlocks(t, "reference/webhooks.md", "yaml")
	_, samples := manualBlocks(t, "reference/webhooks.md", "json")
	require.Len(t, configs, 6, "the last one configures the teams' webhooks")
	require.Len(t, samples, 4, "the last one is a problem, not an event")
	keel, imageUpdater, flux, chat := configs[1], configs[2], configs[3], configs[4]

	got := deliveries(t, configs[0])
	require.Len(t, got, 2, "the push and the deletion of the tag")
	requireSameEvent(t, samples[1], got[0].body)
	require.Contains(t, page, "`"+got[0].header.Get("Content-Type")+"`")

	got = deliveries(t, keel)
	require.Len(t, got, 1, "only the push of the tag")
	require.Equal(t, "s3cr3t", deliveries(t, flux)[0].header.Get("Authorization"))
	got = deliveries(t, chat)
	require.Len(t, got, 2, "the push and the deletion of the tag")
	require.JSONEq(t, samples[0], got[1].body)

	got = deliveries(t, imageUpdater)
	require.Len(t, got, 1, "only the push of the tag")
	requireSameEvent(t, samples[2], got[0].body)
	require.Contains(t, page, "`"+got[0].header.Get("Content-Type")+"`")

	// These assertions are the requirements of Argo CD Image Updater. They must be met even if the
	// sample in the manual changes.
	require.Equal(t, http.MethodPost, got[0].method)
	require.Contains(t, got[0].header.Get("Content-Type"), "application/cloudevents+json")
	require.Equal(t, "s3cr3t", got[0].header.Get("X-Webhook-Secret"))
	var event struct {
		SpecVersion, Type string
		Data              map[string]any
	}
	require.NoError(t, json.Unmarshal([]byte(got[0].body), &event))
	require.Equal(t, "1.0", event.SpecVersion)
	require.Contains(t, event.Type, "image")
	require.Subset(t, event.Data, map[string]any{"registry": "registry.example.com", "repository": "shop/checkout", "tag": "1.4.2"})
	require.Regexp(t, "^sha256:", event.Data["digest"])
}

func TestCloudEventTypesAndSubjects(t *testing.T) {
	t.Parallel()
	var got []string
	ids := make(map[string]bool)
	for _, d := range deliveries(t, "notifications:\n  endpoints:\n    - name: all\n      format: cloudevents\n      url: https://receiver.example.com/\n") {
		var event struct {
			ID, Type, Subject string
			Time              time.Time
		}
		require.NoError(t, json.Unmarshal([]byte(d.body), &event))
		require.NotZero(t, event.Time)
		ids[event.ID] = true
		got = append(got, strings.TrimPrefix(event.Type, "elliptics-registry.")+" "+event.Subject)
	}
	require.ElementsMatch(t, []string{
		"blob.push shop/checkout", "blob.push shop/checkout",
		"image.push shop/checkout:1.4.2", "image.pull shop/checkout:1.4.2", "image.delete shop/checkout:1.4.2",
	}, got)
	require.Len(t, ids, len(got))
}
