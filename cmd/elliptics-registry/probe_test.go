package main

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

func (m *testMember) probe(status int, args ...string) probe.Report {
	m.t.Helper()
	r := runCommand(m.t, append([]string{"probe", "--json", m.base}, args...)...)
	require.Equal(m.t, status, r.status, "%s%s", r.out, r.errOut)
	return registrytest.Decode[probe.Report](m.t, r.out)
}

func TestProbe(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := startSite(t, "embedded", "policy: {access: [{name: a, repositories: [check], push: ['robot:probe'], pull: [anonymous]}]}")[0]
	token := filetest.Temp(t, "token", m.run(0, "token", "create", "--for", "robot:probe").out)

	require.Contains(t, m.probe(cli.StatusProblems, "check", "--read-only").Cause, "image is missing")
	require.Equal(t, "upload", m.probe(cli.StatusProblems, "check").Failed)
	require.Contains(t, m.probe(cli.StatusProblems, "other", "--token-file", token).Cause, "A rule refuses")
	require.Len(t, m.probe(0, "check", "--token-file", token).Steps, 7)
	require.Len(t, m.probe(0, "check", "--read-only").Steps, 4)

	filetest.Write(t, token, "s3cr3t")
	require.Equal(t, "login", m.probe(cli.StatusProblems, "check", "--token-file", token).Failed)
	require.Equal(t, cli.StatusUsage, runCommand(t, "probe", m.base, "../check").status)
	m.kill()
	require.Equal(t, "connect", m.probe(cli.StatusProblems, "check").Failed)
}

func TestProbeOnEveryBackend(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, kind := range siteBackends {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			members := startSite(t, kind, "")
			members[0].pushTag("v1", http.StatusCreated)
			for _, m := range members {
				m.probe(0, "shop/app")
			}
			require.Contains(t, members[0].probe(cli.StatusProblems, "shop/app:v1").Cause, "would replace")
		})
	}
}
