package server_test

import (
	"crypto/tls"
	"net/http"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// In a busy registry, handshakes and the transfers of layers take turns, and small requests do not.
func TestOnlyBulkWorkTakesTurns(t *testing.T) {
	t.Parallel()
	certFile, keyFile, _ := certificate(t)
	r := configFile{http: "tls: {certificate: " + certFile + ", key: " + keyFile + "}"}.start(t)
	scheduler := r.Scheduler()
	for range runtime.GOMAXPROCS(0) {
		_, end := bulk.Begin(scheduler.Attach(t.Context(), ""), bulk.Download)
		defer end()
	}

	for _, client := range []struct {
		isHTTP2    bool
		serverName string
		handshake  bulk.Lane
	}{{false, "", bulk.Nameless}, {true, "localhost", bulk.Handshake}} {
		conf := &tls.Config{ServerName: client.serverName, InsecureSkipVerify: true} // The certificate has no host name.
		transport := &http.Transport{Protocols: new(http.Protocols), TLSClientConfig: conf, MaxConnsPerHost: 1}
		transport.Protocols.SetHTTP1(!client.isHTTP2)
		transport.Protocols.SetHTTP2(client.isHTTP2)
		defer transport.CloseIdleConnections()
		// send returns the lanes in which a request has waited.
		send := func(method, path string, body []byte) (lanes []bulk.Lane) {
			all := []bulk.Lane{bulk.Download, bulk.Upload, bulk.Handshake, bulk.Nameless}
			var before []uint64
			for _, lane := range all {
				before = append(before, scheduler.Turns(lane))
			}
			resp := registrytest.New(t, "https://"+r.Addr().String()).Via(&http.Client{Transport: transport}).Do(method, path, body)
			require.Less(t, resp.StatusCode, 300)
			for i, lane := range all {
				if scheduler.Turns(lane) > before[i] {
					lanes = append(lanes, lane)
				}
			}
			return lanes
		}
		const upload, blobs = "/v2/app/blobs/uploads/?digest=", "/v2/app/blobs/"
		config, layer := random(2000), random(1<<20)
		require.Equal(t, []bulk.Lane{client.handshake}, send("GET", "/v2/", nil))
		require.Empty(t, send("GET", "/readyz", nil))
		require.Empty(t, send("POST", upload+digestOf(config), config))
		require.Empty(t, send("GET", blobs+digestOf(config), nil))
		require.Equal(t, []bulk.Lane{bulk.Upload}, send("POST", upload+digestOf(layer), layer))
		require.Empty(t, send("HEAD", blobs+digestOf(layer), nil))
		require.Equal(t, []bulk.Lane{bulk.Download}, send("GET", blobs+digestOf(layer), nil))
	}
}
