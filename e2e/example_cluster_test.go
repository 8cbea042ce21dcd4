//go:build e2e

package e2e

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// nginx in front of a cluster avoids a machine that is cut off from the others, and one that is down.
// When all refuse pushes, as with full disks, clients learn why, and pulls still work.
func TestExampleNginxForACluster(t *testing.T) {
	t.Parallel()
	var cutOff, full atomic.Bool
	front := freePort(t)
	replace := []string{"http://127.0.0.1:5000", "http://registry", "listen 443", "listen 127.0.0.1:" + front}
	machines := map[string]*httptest.Server{}
	for _, name := range []string{"one", "two", "three"} {
		machines[name] = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if name == "one" && cutOff.Load() || full.Load() && r.Method == http.MethodPost {
				http.Error(w, "the reason", http.StatusServiceUnavailable)
			}
		}))
		defer machines[name].Close()
		replace = append(replace, name+":5000", machines[name].Listener.Addr().String())
	}
	e := newExample(t, replace...)
	e.nginx(t, front, "nginx/cluster.conf", "nginx/nginx.conf")
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: e.pool}}, Timeout: startPatience}
	defer client.CloseIdleConnections()
	requireAnswers := func(method string, status int, body string) {
		t.Helper()
		for range 6 { // twice as many as there are machines
			r, err := http.NewRequestWithContext(t.Context(), method, "https://127.0.0.1:"+front+"/v2/app/blobs/uploads/", nil)
			require.NoError(t, err)
			resp, err := client.Do(r)
			require.NoError(t, err)
			got, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			require.NoError(t, resp.Body.Close())
			require.Equal(t, status, resp.StatusCode)
			require.Equal(t, body, strings.TrimSpace(string(got)))
		}
	}

	cutOff.Store(true)
	requireAnswers(http.MethodPost, http.StatusOK, "")
	requireAnswers(http.MethodGet, http.StatusOK, "")

	full.Store(true)
	requireAnswers(http.MethodPost, http.StatusServiceUnavailable, "the reason")
	requireAnswers(http.MethodGet, http.StatusOK, "")

	cutOff.Store(false)
	machines["two"].Close()
	requireAnswers(http.MethodGet, http.StatusOK, "")
}
