package servecmd

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

// greeting returns the lines that "serve" prints at startup.
func greeting(t *testing.T, data, network, addr string, change ...func(*config.HTTP)) []string {
	s := servertest.Default(t, data)
	s.Config.HTTP.Net, s.Config.HTTP.Addr = network, addr
	for _, f := range change {
		f(&s.Config.HTTP)
	}
	registry := servertest.Start(t, s)
	defer registry.Stop()
	var out bytes.Buffer
	printWelcome(&out, s, registry.Server)
	return strings.Split(strings.TrimSpace(out.String()), "\n")
}

// The startup message says where images are stored, where to push and browse, and how to stop.
func TestGreeting(t *testing.T) {
	data := t.TempDir()
	lines := greeting(t, data, "tcp", "127.0.0.1:0")
	require.Len(t, lines, 5)
	require.Regexp(t, `^elliptics-registry \S`, lines[0])
	require.Contains(t, lines[1], "images in  "+data)
	require.Regexp(t, `push to    localhost:\d+, as in: docker push localhost:\d+/hello:1`, lines[2])
	require.Regexp(t, `browse at  http://localhost:\d+/ui/$`, lines[3])
	require.Contains(t, lines[4], "Ctrl-C")
}

// Container clients cannot use a prefix, so the startup message must not suggest a push.
func TestGreetingWithPrefix(t *testing.T) {
	text := strings.Join(greeting(t, t.TempDir(), "tcp", "127.0.0.1:0", func(c *config.HTTP) { c.Prefix = "/docker/" }), "\n")
	require.Contains(t, text, "a reverse proxy that rewrites /v2/ to /docker/v2/")
	require.NotContains(t, text, "docker push")
}

func TestCanceledStartIsAnErrorWithoutASignal(t *testing.T) {
	err := fmt.Errorf("open: %w", context.Canceled)
	require.Equal(t, err, unlessStopped(t.Context(), err))
}

func TestGreetingNamesThePublicAddress(t *testing.T) {
	lines := greeting(t, t.TempDir(), "tcp", "127.0.0.1:0", func(c *config.HTTP) { c.Host = "https://registry.test" })
	require.Contains(t, lines[2], "docker push registry.test/hello:1")
	require.Contains(t, lines[3], "https://registry.test/ui/")
}

func TestGreetingNamesAnOpenAddress(t *testing.T) {
	line := func(access *policy.Access, ip string) string {
		var out bytes.Buffer
		s := &config.Settings{Config: new(config.Config), Policy: &policy.Rules{Access: access}}
		printOpenAddress(&out, s, &net.TCPAddr{IP: net.ParseIP(ip), Port: 5000})
		return out.String()
	}
	require.Contains(t, line(nil, "::"), "[::]:5000, without a login")
	require.Contains(t, line(nil, "192.0.2.1"), "192.0.2.1:5000")
	require.Empty(t, line(nil, "::1"))
	require.Empty(t, line(new(policy.Access), "::"))
}
