package server

import (
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestRedirectToHTTPS(t *testing.T) {
	for _, c := range []struct {
		public        string
		port          int
		request, want string
	}{
		{"", 443, "http://a.example/ui/a%2Fb?q=1", "https://a.example/ui/a%2Fb?q=1"},
		{"", 5443, "http://a.example:5000/v2/", "https://a.example:5443/v2/"},
		{"", 443, "http://[2001:db8::1]:80/", "https://[2001:db8::1]/"},
		{"https://b.example:8443", 443, "http://a.example//c.example", "https://b.example:8443//c.example"},
	} {
		w := registrytest.Record(redirectToHTTPS(&config.HTTP{Host: c.public}, &net.TCPAddr{Port: c.port}), http.MethodPut, c.request, nil)
		require.Equal(t, http.StatusPermanentRedirect, w.Code)
		require.Equal(t, c.want, w.Header().Get("Location"))
	}
}
