package server_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// Every key that can hold a secret has one, and every server that the keys name fails. The helpers
// run and request then check the logs, the errors, the pages, and the metrics.
func TestFailuresRevealNoSecret(t *testing.T) {
	longtest.Skip(t)
	server.SetFlushTimeout(t, 10*time.Millisecond)
	rejecting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer rejecting.Close()
	const withLogins = `
notifications: {endpoints: [{name: e, url: "http://u:s3cr3t@PEER/s3cr3t?key=s3cr3t", headers: {X-Key: [s3cr3t]}, ignore: {untagged: true}}]}
mirror: {registries: [{name: example.com, url: "http://PEER", username: u, password: s3cr3t, private: "**"}], images: [example.com/app:1]}
follow: [{name: hq, url: "http://PEER", into: hq, username: u, password: s3cr3t}]
`
	const withProxy = `proxy: {remoteurl: "http://u:s3cr3t@PEER"}`
	const withChecks = `
health:
  http:
    - {uri: "http://u:s3cr3t@PEER/ping?key=s3cr3t", headers: {X-Key: [s3cr3t]}, interval: 10ms}
    - {uri: "http://PEER/ping?other=s3cr3t", interval: 10ms}
`
	for peerName, peer := range map[string]string{"unreachable": porttest.Address(t), "rejecting": rejecting.Listener.Addr().String()} {
		for name, c := range map[string]struct{ more, failure string }{
			"logins": {withLogins, `(?s)"failure",target="e",task="webhook"} [1-9].*"failure",target="hq",task="follow"} [1-9]`},
			"proxy":  {withProxy, `http_requests_total{code="[45]\d\d",method="GET",route="manifest"}`},
			"checks": {withChecks, `(?m)^elliptics_registry_ready 0`},
		} {
			t.Run(peerName+" "+name, func(t *testing.T) {
				r := configFile{
					metrics: true, elliptics: oneGroup(t),
					more: strings.ReplaceAll(c.more, "PEER", peer),
				}.start(t)
				defer transports.of(strings.TrimPrefix(r.debugURL, "http://")).CloseIdleConnections()
				if c.more == withLogins {
					pushImage(t, r.url, "", "app", "1")
				}
				anonymous(t).Do("GET", r.url+"/v2/example.com/app/manifests/1", nil)
				failure := regexp.MustCompile(c.failure)
				requireSoon(t, func() bool { return failure.MatchString(r.metrics()) }, "the failure does not appear in the metrics")
				for _, path := range []string{"/readyz", "/v2/", "/ui/", "/ui/cluster", "/ui/space"} {
					anonymous(t).Do("GET", r.url+path, nil, "Accept", "text/html")
					anonymous(t).Do("GET", r.url+path, nil, "Accept", "application/json")
				}
				anonymous(t).Do("GET", r.debugURL+"/debug/health", nil)
				anonymous(t).Do("GET", r.debugURL+"/debug/vars", nil)
			})
		}
	}
}
