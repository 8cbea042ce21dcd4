package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestDismiss(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "policy: {access: [{name: a, admin: ['robot:nobody']}]}")[0]
	id := regexp.MustCompile(`[a-z-]+:[0-9a-f]{8}`).FindString(m.Run(cli.StatusProblems, "status").Out)
	require.Contains(t, id, "auth-no-administrator:")
	m.Run(cli.StatusUsage, "dismiss", "auth-no-administrator")
	m.Run(cli.StatusProblems, "dismiss", "--undo", id)
	m.Run(0, "dismiss", id)
	clitest.RequireHealthy(t, "--config", m.Config)
	require.Regexp(t, `\nnotice +auth-no-administrator .*\n +This was dismissed`, m.Run(0, "status").Out)
	m.Run(0, "dismiss", "--undo", id)
	m.Run(cli.StatusProblems, "status")
}

// startTLSProxy returns the URL of a server that reports no problems, and a file with its
// certificate. The certificate is for the address ip, and has daysLeft of its 90 days left.
func startTLSProxy(t *testing.T, ip string, daysLeft int) (url, ca string) {
	pair := certtest.Issue(t, nil, x509.Certificate{IPAddresses: []net.IP{net.ParseIP(ip)}, NotAfter: time.Now().AddDate(0, 0, daysLeft)})
	ca, _ = pair.Write(t, t.TempDir())
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"verdict": "ok", "problems": [], "machines": [{}]}`)
	}))
	proxy.Config.ErrorLog = log.New(io.Discard, "", 0)
	proxy.TLS = &tls.Config{Certificates: []tls.Certificate{pair.TLS()}}
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	return proxy.URL, ca
}

func TestStatusExplainsCertificates(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, c := range []struct {
		ip        string
		daysLeft  int
		isTrusted bool
		status    int
		want      string
	}{
		{"127.0.0.1", 60, true, 0, "No problems"},
		{"127.0.0.1", 3, true, cli.StatusProblems, "certificate-expiring .* at this URL"},
		{"127.0.0.1", -1, true, cli.StatusIncomplete, "renew the certificate"},
		{"127.0.0.2", 60, true, cli.StatusIncomplete, "use a name of the certificate"},
		{"127.0.0.1", 60, false, cli.StatusIncomplete, "with --ca"},
	} {
		url, ca := startTLSProxy(t, c.ip, c.daysLeft)
		args := []string{"status", url}
		if c.isTrusted {
			args = append(args, "--ca", ca)
		}
		r := clitest.RunProgram(t, nil, args...)
		require.Regexp(t, c.want, r.Out+r.ErrOut)
		require.Equal(t, c.status, r.Status, c.want)
	}

	url, _ := startTLSProxy(t, "127.0.0.1", 60)
	_, otherCA := startTLSProxy(t, "127.0.0.1", 60)
	r := clitest.RunProgram(t, nil, "status", url, "--ca", otherCA)
	require.Contains(t, r.ErrOut, "intermediate certificates")
	require.NotContains(t, r.ErrOut, "with --ca")
}
