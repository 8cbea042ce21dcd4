//go:build e2e

package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// nginx in front of a cluster avoids a machine that is frozen, cut off from the others, or down.
// When all machines refuse pushes, for example because their disks are full, clients are told the
// reason, and pulls still work.
func TestExampleNginxForACluster(t *testing.T) {
	t.Parallel()
	var cutOff, full, frozen atomic.Bool
	front := freePort(t)
	replace := []string{"http://127.0.0.1:5000", "http://registry", "listen 443", "listen 127.0.0.1:" + front, "proxy_read_timeout 28s", "proxy_read_timeout 2s"}
	machines := map[string]*httptest.Server{}
	for _, name := range []string{"reg1", "reg2", "reg3"} {
		machines[name] = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if name == "reg3" && frozen.Load() {
				<-r.Context().Done()
			}
			if name == "reg1" && cutOff.Load() || full.Load() && r.Method == http.MethodPost {
				http.Error(w, "the reason", http.StatusServiceUnavailable)
			}
		}))
		defer machines[name].Close()
		replace = append(replace, name+":5000", machines[name].Listener.Addr().String())
	}
	e := newExample(t, replace...)
	e.nginx(t, front, "nginx/cluster.conf", "nginx/nginx.conf")
	client := e.api(t, "127.0.0.1:"+front)
	requireAnswers := func(method string, status int, body string) {
		t.Helper()
		for range 6 { // twice the number of machines
			got := client.Expect(status, method, "/v2/app/blobs/uploads/", nil)
			require.Equal(t, body, strings.TrimSpace(got.Text()))
		}
	}

	frozen.Store(true)
	requireAnswers(http.MethodGet, http.StatusOK, "")
	frozen.Store(false)

	cutOff.Store(true)
	requireAnswers(http.MethodPost, http.StatusOK, "")
	requireAnswers(http.MethodGet, http.StatusOK, "")

	full.Store(true)
	requireAnswers(http.MethodPost, http.StatusServiceUnavailable, "the reason")
	requireAnswers(http.MethodGet, http.StatusOK, "")

	cutOff.Store(false)
	machines["reg2"].Close()
	requireAnswers(http.MethodGet, http.StatusOK, "")
}
