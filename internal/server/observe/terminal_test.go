package observe

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestSummaryPrintsFailures(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		x    *Exchange
		want string
	}{
		{&Exchange{Status: 200}, ""},
		{&Exchange{Status: 401, Err: errors.New("authentication is required")}, ""},
		{&Exchange{Status: 404, Err: errors.New("unknown blob")}, ""},
		{&Exchange{Status: 499, Err: errors.New("context canceled")}, ""},
		{&Exchange{Status: 401, Refused: "wrong password"}, "refused /v2/token  401 from 192.0.2.1: wrong password"},
		{&Exchange{Status: 403, Repository: "shop", Err: errors.New("quota\x1b[2J\nexceeded")}, "refused shop  403 from 192.0.2.1: quota?[2J?exceeded"},
		{&Exchange{Status: 503, Repository: "shop", Err: errors.New("no quorum")}, "failed shop  503 from 192.0.2.1: no quorum"},
		{&Exchange{Status: 200, Repository: "shop", Broken: true, Err: errors.New("damaged")}, "failed shop  200 from 192.0.2.1: damaged"},
	} {
		var out strings.Builder
		terminal := NewTerminal(&out)
		terminal.now = func() time.Time { return time.Time{} }
		c.x.Request = httptest.NewRequest("GET", "/v2/token?secret=s3cr3t", nil)
		c.x.Client = "192.0.2.1"
		terminal.Ended(c.x)
		terminal.Ended(c.x) // A repetition is not printed.
		require.Equal(t, c.want, strings.TrimSpace(strings.TrimPrefix(out.String(), "00:00:00")))
	}
}

// summaryOf returns the lines, up to their sizes, for requests such as "GET app/manifests/1 404".
// The status defaults to 200. The tag T has the digest sha256:T.
func summaryOf(requests ...string) (lines []string) {
	var out strings.Builder
	terminal := NewTerminal(&out)
	for _, request := range requests {
		words := append(strings.Fields(request), "")
		path := strings.Split(words[1], "/")
		x := &Exchange{
			Request: httptest.NewRequest(words[0], "/v2/"+words[1], nil), Client: "192.0.2.1", Source: Local,
			Repository: path[0], Route: strings.TrimSuffix(path[1], "s"), Digest: "sha256:" + strings.TrimPrefix(path[2], "sha256:"),
		}
		x.Status, _ = strconv.Atoi(cmp.Or(words[2], "200"))
		terminal.Begun(x)
		terminal.Ended(x)
	}
	terminal.Close()
	for _, match := range regexp.MustCompile(`(?m)^\S+  (.*?)(  | from |$)`).FindAllStringSubmatch(out.String(), -1) {
		lines = append(lines, match[1])
	}
	return lines
}

func TestSummaryIsTrueForEachTag(t *testing.T) {
	const layer = "GET a/blobs/sha256:layer"
	for name, c := range map[string]struct{ requests, want []string }{
		"pulls and a check": {
			[]string{"GET a/manifests/1", layer, "GET a/manifests/2", layer, "HEAD a/manifests/3"},
			[]string{"pulled a:1", "pulled a:2", "checked a:3"},
		},
		"tags that are resolved first": {
			[]string{"HEAD a/manifests/1", "HEAD a/manifests/2", "HEAD a/manifests/3", "GET a/manifests/sha256:1", "GET a/manifests/sha256:2"},
			[]string{"pulled a:1", "pulled a:2", "checked a:3"},
		},
		"a platform and signatures": {
			[]string{"GET a/manifests/1", "GET a/manifests/sha256:amd64", "GET a/manifests/sha256-1.sig", "GET a/manifests/sha256-1.att 404", layer},
			[]string{"pulled a:1"},
		},
		"another image by digest": {
			[]string{"HEAD a/manifests/1", "GET a/manifests/sha256:2"},
			[]string{"checked a:1", "pulled a@sha256:2"},
		},
		"a missing layer": {
			[]string{"GET a/manifests/1", layer, "GET a/manifests/2", layer + " 404", "GET a/manifests/3"},
			[]string{"pulled a:1", "failed to pull a:2", "pulled a:3"},
		},
		"a repeated layer": {
			[]string{"GET a/manifests/1", layer + " 503", layer},
			[]string{"failed a", "pulled a:1"},
		},
		"one of two layers is repeated": {
			[]string{"GET a/manifests/1", "GET a/blobs/sha256:first 404", layer + " 404", layer},
			[]string{"failed to pull a:1"},
		},
		"an unrelated manifest is missing": {
			[]string{"GET a/manifests/1", layer, "GET a/manifests/sha256:other 404"},
			[]string{"pulled a:1"},
		},
		"a pull before a push": {
			[]string{"GET a/manifests/1", layer, "GET a/manifests/2", "PUT a/manifests/3 201"},
			[]string{"pulled a:1", "pushed a:3"},
		},
	} {
		require.Equal(t, c.want, summaryOf(c.requests...), name)
	}
}

func TestBusySummaryPrintsChangesAndCountsTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // No visit ends meanwhile.
		var requests []string
		for i := range maxVisits {
			requests = append(requests, fmt.Sprintf("HEAD r%d/manifests/1 404", i))
		}
		requests = append(requests, "PUT a/manifests/1 201", "DELETE a/manifests/1 202", "GET a/manifests/2", "GET b/manifests/2")
		require.Equal(t, []string{"pushed a:1", "deleted a:1", "too busy to show every pull; dropped lines: up to 2"}, summaryOf(requests...))
	})
}

func TestClientsHaveNoZone(t *testing.T) {
	proxies, err := NewTrustedProxies(&config.HTTP{TrustedProxies: []string{"127.0.0.1"}})
	require.NoError(t, err)
	forwarded := http.Header{"X-Forwarded-For": {"fe80::1%\u009b2J"}}
	require.Equal(t, "fe80::1", proxies.client(&http.Request{RemoteAddr: "127.0.0.1:1", Header: forwarded}))
	require.Equal(t, "fe80::2", proxies.client(&http.Request{RemoteAddr: "[fe80::2%eth0]:1"}))
}
