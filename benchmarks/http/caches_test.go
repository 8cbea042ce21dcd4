package main

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Without a cache, every row waits for the upstream, so no row may be missing or zero.
func TestCaches(t *testing.T) {
	none := kind{"none", func(_ context.Context, with setup) (*server, error) {
		upstream, err := url.Parse(with.upstream)
		if err != nil {
			return nil, err
		}
		relay := httputil.NewSingleHostReverseProxy(upstream)
		relay.Transport = &http.Transport{TLSClientConfig: with.upstreamCert.clientConfig()}
		front := httptest.NewServer(relay)
		t.Cleanup(front.Close)
		return &server{url: front.URL}, nil
	}}
	c := caches{
		comparison: comparison{kinds: []kind{none}, rounds: 2, dir: t.TempDir(), say: t.Logf},
		link:       shaping{delay: 10 * time.Millisecond}, layerSize: 10_000, modelSize: 10_001, stall: 10 * time.Millisecond,
	}
	var out bytes.Buffer
	require.NoError(t, c.run(t.Context(), &out))
	require.Len(t, regexp.MustCompile(`\| \d+\.\d\d \(`).FindAllString(out.String(), -1), 8)
	require.NotContains(t, out.String(), "(0.00")

	c.kinds = append(c.kinds, zot("/bin/false"))
	require.ErrorContains(t, c.run(t.Context(), &out), "zot: /bin/false serve")
}
