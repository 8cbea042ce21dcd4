package api

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestLocations(t *testing.T) {
	host := func(s string) func(*Options) {
		return func(o *Options) {
			u, err := url.Parse(s)
			require.NoError(t, err)
			o.Host = u
		}
	}
	relative := func(o *Options) { o.RelativeLocations = true }
	prefix := func(o *Options) { o.Prefix = "/reg/" }
	for _, test := range []struct {
		name    string
		options []func(*Options)
		headers []string
		want    string // the expected Location up to /v2/
	}{
		{"nothing is known", nil, nil, ""},
		{"the address itself", nil, []string{"Host", "ADDRESS"}, "http://ADDRESS"},
		{"the address behind a proxy", nil, []string{"Host", "ADDRESS", "X-Forwarded-For", "192.0.2.1"}, ""},
		{"the address behind a proxy that says the prefix", nil, []string{"Host", "ADDRESS", "X-Forwarded-Prefix", "/outer"}, "/outer"},
		{"the address with a prefix", []func(*Options){prefix}, []string{"Host", "ADDRESS"}, "http://ADDRESS/reg"},
		{"another port", nil, []string{"Host", "127.0.0.1:1"}, ""},
		{"a port that is forwarded", nil, []string{"Host", "127.0.0.1"}, ""},
		{"host", []func(*Options){host("https://r.example:5000")}, nil, "https://r.example:5000"},
		{"host counts more than headers", []func(*Options){host("https://r.example")}, []string{"X-Forwarded-Proto", "http", "X-Forwarded-Host", "other"}, "https://r.example"},
		{"the client's spelling of host", []func(*Options){host("https://r.example")}, []string{"Host", "r.example:443"}, "https://r.example:443"},
		{"another port than that of host", []func(*Options){host("https://r.example")}, []string{"Host", "r.example:80"}, "https://r.example"},
		{"host and prefix", []func(*Options){host("https://r.example"), prefix}, nil, "https://r.example/reg"},
		{"host with a path", []func(*Options){host("https://r.example/hub/")}, nil, "https://r.example/hub"},
		{"host with the path that is the prefix", []func(*Options){host("https://r.example/reg/"), prefix}, nil, "https://r.example/reg"},
		{"host behind a proxy with a prefix", []func(*Options){host("https://r.example")}, []string{"X-Forwarded-Prefix", "/outer"}, "https://r.example/outer"},
		{"relative counts most", []func(*Options){host("https://r.example"), relative}, []string{"X-Forwarded-Proto", "https"}, ""},
		{"prefix", []func(*Options){prefix}, nil, "/reg"},
		{"proto", nil, []string{"X-Forwarded-Proto", "https"}, "https://HOST"},
		{"a list of protos", nil, []string{"X-Forwarded-Proto", "https, http"}, "https://HOST"},
		{"proto and host", nil, []string{"X-Forwarded-Proto", "HTTPS", "X-Forwarded-Host", "a.example, b.example"}, "https://a.example"},
		{"port", nil, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Host", "a.example", "X-Forwarded-Port", "8443"}, "https://a.example:8443"},
		{"the port that goes without saying", nil, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Host", "a.example", "X-Forwarded-Port", "443"}, "https://a.example"},
		{"a port twice", nil, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Host", "[::1]:444", "X-Forwarded-Port", "443"}, "https://[::1]:444"},
		{"host without proto would guess", nil, []string{"X-Forwarded-Host", "a.example"}, ""},
		{"no scheme", nil, []string{"X-Forwarded-Proto", "javascript", "X-Forwarded-Host", "a.example"}, ""},
		{"no host", nil, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Host", "a.example/evil?"}, "https://HOST"},
		{"prefix of a proxy", nil, []string{"X-Forwarded-Prefix", "/outer/"}, "/outer"},
		{"prefixes", []func(*Options){prefix}, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Host", "a", "X-Forwarded-Prefix", "/outer, /inner"}, "https://a/outer/reg"},
		{"a prefix that leads elsewhere", nil, []string{"X-Forwarded-Prefix", "//evil.example"}, ""},
		{"a prefix with other characters", nil, []string{"X-Forwarded-Prefix", "/a\\b"}, ""},
		{"Forwarded", nil, []string{"Forwarded", `for=192.0.2.1;proto=https;host="a.example:8443", for=10.0.0.1;proto=http;host=b`}, "https://a.example:8443"},
		{"Forwarded takes precedence over X-Forwarded", nil, []string{"Forwarded", "Proto=https;Host=a", "X-Forwarded-Proto", "http", "X-Forwarded-Host", "b"}, "https://a"},
		{"Forwarded without proto", nil, []string{"Forwarded", "for=192.0.2.1", "X-Forwarded-Proto", "https"}, "https://HOST"},
		{"Forwarded and another proxy that sees http", nil, []string{"Forwarded", "proto=http", "X-Forwarded-Proto", "https"}, ""},
		{"the port of a proxy behind the one that ends TLS", nil, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Host", "a.example", "X-Forwarded-Port", "80"}, ""},
		{"a port that Host lacks", nil, []string{"X-Forwarded-Proto", "https", "X-Forwarded-Port", "8443"}, ""},
		{"a port that Host has", nil, []string{"Host", "r.test:8443", "X-Forwarded-Proto", "https", "X-Forwarded-Port", "8443"}, "https://r.test:8443"},
		{"the proxy's own name of the registry", nil, []string{"Host", "registry", "X-Forwarded-Proto", "https"}, ""},
		{"the proxy's own address of the registry", nil, []string{"Host", "ADDRESS", "X-Forwarded-Proto", "https"}, ""},
		{"a malformed Forwarded", nil, []string{"Forwarded", `proto="https`}, "https://HOST"},
	} {
		t.Run(test.name, func(t *testing.T) {
			g := newRegistry(t, test.options...)
			at := ""
			if strings.Contains(test.want, "/reg") {
				at = "/reg"
			}
			address := strings.TrimPrefix(g.url, "http://")
			want := strings.NewReplacer("HOST", "r.test", "ADDRESS", address).Replace(test.want)
			headers := append([]string{"Host", "r.test"}, test.headers...)
			for i := range headers {
				headers[i] = strings.Replace(headers[i], "ADDRESS", address, 1)
			}
			a := g.do("POST", at+"/v2/a/blobs/uploads/", nil, headers...)
			require.Equal(t, http.StatusAccepted, a.StatusCode)
			require.True(t, strings.HasPrefix(a.Header.Get("Location"), want+"/v2/a/blobs/uploads/"), a.Header.Get("Location"))
			u, err := url.Parse(a.Header.Get("Location"))
			require.NoError(t, err)
			require.NotEmpty(t, u.Query().Get("_state"))
		})
	}
}

func TestThePrefixIsPartOfThePath(t *testing.T) {
	g := newRegistry(t, func(o *Options) { o.Prefix = "/a/b/"; o.TagsMax = 1 })
	require.Equal(t, http.StatusNotFound, g.do("GET", "/v2/", nil).StatusCode)
	require.Equal(t, http.StatusOK, g.do("GET", "/a/b/v2/", nil).StatusCode)
	require.Equal(t, http.StatusNotFound, g.do("GET", "/a/bv2/", nil).StatusCode)
}

func TestLocationsOverTLS(t *testing.T) {
	h := New(newFaulty(t), Options{Secret: []byte("0123456789abcdef")})
	for proxied, want := range map[string]string{"": "https://r.example/v2/", "192.0.2.1": "/v2/"} {
		w := registrytest.Record(h, "POST", "https://r.example/v2/a/blobs/uploads/", nil, "X-Forwarded-For", proxied)
		require.Equal(t, http.StatusAccepted, w.Code)
		require.True(t, strings.HasPrefix(w.Header().Get("Location"), want))
	}
}

// By default, nginx uses HTTP/1.0 or closes the connection, and sends the backend's address as Host
// instead of the address that the client used.
func TestLocationsBehindNginx(t *testing.T) {
	g := newRegistry(t)
	address := strings.TrimPrefix(g.url, "http://")
	for _, version := range []string{"1.0", "1.1\r\nConnection: close"} {
		c, err := net.Dial("tcp", address)
		require.NoError(t, err)
		defer c.Close()
		_, err = fmt.Fprintf(c, "POST /v2/a/blobs/uploads/ HTTP/%s\r\nHost: %s\r\nContent-Length: 0\r\n\r\n", version, address)
		require.NoError(t, err)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		require.NoError(t, err)
		resp.Body.Close()
		require.Regexp(t, "^/v2/a/blobs/uploads/", resp.Header.Get("Location"))
	}
}

func FuzzForwarded(f *testing.F) {
	for _, s := range []string{"proto=https;host=a", `host="a\"b"`, "for=1,proto=http", ";;=,", `="`, "a=b;c=\"d\" ; proto = https"} {
		f.Add(s, "https,http", "a.example:1", "8443", "/x")
	}
	f.Add("", "", "", "", "/a//b")
	f.Fuzz(func(t *testing.T, header, proto, host, port, prefix string) {
		o := forwarded(http.Header{"Forwarded": {header}, "X-Forwarded-Proto": {proto}, "X-Forwarded-Host": {host}, "X-Forwarded-Port": {port}})
		require.Contains(t, []string{"", "http", "https"}, o.scheme)
		prefix = PublicPath(&http.Request{Header: http.Header{"X-Forwarded-Prefix": {prefix}}}, nil, "")
		require.NotContains(t, prefix, "//")
		require.NotContains(t, o.host, "/")
		u := url.URL{Scheme: o.scheme, Host: o.host, Path: prefix + "/v2/"}
		require.False(t, strings.ContainsAny(u.String(), "\r\n<>\" "))
	})
}
