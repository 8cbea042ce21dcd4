//go:build e2e

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const probedRegistry = `version: 0.1
http: {addr: "127.0.0.1:0", trustedproxies: [127.0.0.1]}
storage: {elliptics: {embedded: %s/data}}
policy: {access: [{name: probe, repositories: [monitoring/probe], push: ["robot:probe"]}]}
`

// faultyProxy takes a directory, a port, a certificate, the registry's address, and a mistake.
const faultyProxy = `daemon off; master_process off; pid %[1]s/pid; error_log stderr; events {}
http {
	access_log off; client_body_temp_path %[1]s; proxy_temp_path %[1]s;
	client_max_body_size 0; proxy_buffering off;
	proxy_cache_path %[1]s/cache keys_zone=tags:1m;
	limit_conn_zone $server_port zone=clients:1m;
	upstream registry { server %[4]s; }
	server {
		listen 127.0.0.1:%[2]s ssl;
		ssl_certificate %[3]s; ssl_certificate_key %[3]s;
		proxy_set_header Host $http_host;
		proxy_set_header X-Forwarded-Proto $scheme;
		location / { proxy_pass http://registry; }
		%[5]s
	}
}
`

// certificateUntil writes a self-signed certificate and its key into one file.
func certificateUntil(t *testing.T, expiry time.Time) string {
	pair := exampleCertificate(t, expiry)
	return filetest.Temp(t, "pair.pem", string(slices.Concat(pair.CertPEM, pair.KeyPEM)))
}

// occupyProxy begins a request whose body never arrives, and waits until the proxy has accepted it.
func occupyProxy(t *testing.T, port string) {
	conn, err := tls.Dial("tcp", "127.0.0.1:"+port, &tls.Config{InsecureSkipVerify: true})
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	require.NoError(t, conn.SetDeadline(time.Now().Add(commandTimeout)))
	fmt.Fprint(conn, "PUT /v2/ HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n")
	_, err = conn.Read(make([]byte, 1))
	require.NoError(t, err)
}

func TestProbeBehindNginx(t *testing.T) {
	t.Parallel()
	e := newExample(t)
	config, token := filepath.Join(e.dir, "config.yml"), filepath.Join(e.dir, "token")
	filetest.Write(t, config, fmt.Sprintf(probedRegistry, e.dir))
	registry := serve(t, "--config", config)
	must(t, nil, "sh", "-c", `"$0" token create --for robot:probe --actions pull,push --config "$1" >"$2"`, program(t, "elliptics-registry"), config, token)

	for name, c := range map[string]struct {
		mistake, step, cause string
		flags                []string
	}{
		"healthy":             {},
		"buffering":           {mistake: "proxy_buffering on;"},
		"expired-certificate": {step: "connect", cause: "has expired"},
		"connection-limit":    {mistake: "limit_conn clients 1;", step: "connect", cause: "limits connections"},
		"dropped-login":       {mistake: `proxy_set_header Authorization "";`, step: "login", cause: "drops the Authorization header"},
		"size-limit":          {mistake: "client_max_body_size 1m;", step: "upload", cause: "client_max_body_size"},
		"refused-manifests": {
			mistake: "location ~ /manifests/ { limit_except GET { deny all; } proxy_pass http://registry; }",
			step:    "tag", cause: "proxy or a firewall refuses",
		},
		"cached-tags": {
			mistake: "location ~ /manifests/ { proxy_buffering on; proxy_cache tags; proxy_cache_valid 200 1h; " +
				"proxy_ignore_headers Cache-Control Vary; proxy_pass http://registry; }",
			step: "pull", cause: "caches tags",
		},
		"truncated-layers": { // nginx cannot create the file for a response that exceeds its buffers.
			mistake: "proxy_buffering on; proxy_temp_path lost; limit_rate 100k;", step: "download", cause: "truncates",
		},
		"slow": {mistake: "proxy_buffering on; limit_rate 20k;", flags: []string{"--timeout=15s"}, step: "download", cause: "too slow"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			expiry := time.Now().Add(time.Hour)
			if name == "expired-certificate" {
				expiry = time.Now().Add(-time.Minute)
			}
			dir, port, certificate := t.TempDir(), freePort(t), certificateUntil(t, expiry)
			file := filepath.Join(dir, "nginx.conf")
			filetest.Write(t, file, fmt.Sprintf(faultyProxy, dir, port, certificate, registry.addr, c.mistake))
			background(t, port, "nginx", "-p", dir, "-c", file)
			occupyProxy(t, port)
			require.NoError(t, os.RemoveAll(filepath.Join(dir, "lost")))
			filetest.Write(t, filepath.Join(dir, "lost"), "")

			args := []string{"monitoring/probe:" + name, "--token-file", token, "--ca", certificate, "--json"}
			must(t, nil, "elliptics-registry", slices.Concat([]string{"probe", registry.url("")}, args)...)
			out, err := command(t, nil, "elliptics-registry", slices.Concat([]string{"probe", "https://127.0.0.1:" + port}, args, c.flags)...)
			var report probe.Report
			require.NoError(t, json.NewDecoder(strings.NewReader(out)).Decode(&report), out)
			require.Equal(t, c.step, report.Failed, out)
			require.Contains(t, report.Cause, c.cause, out)
			require.Equal(t, c.step == "", err == nil, out)
		})
	}
	must(t, nil, "elliptics-registry", "probe", registry.url(""), "monitoring/probe", "--token-file", token)
	must(t, nil, "sh", "-c", `skopeo copy --src-tls-verify=false --src-creds "token:$(cat "$0")" "$1" "$2"`,
		token, "docker://"+registry.addr+"/monitoring/probe:probe", "docker-archive:"+filepath.Join(e.dir, "image.tar"))
}
