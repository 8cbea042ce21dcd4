package main

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func probeMember(m *clitest.Member, status int, args ...string) probe.Report {
	m.T.Helper()
	r := clitest.Run(m.T, append([]string{"probe", "--json", m.Base}, args...)...)
	require.Equal(m.T, status, r.Status, "%s%s", r.Out, r.ErrOut)
	return registrytest.Decode[probe.Report](m.T, r.Out)
}

func TestProbe(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "policy: {access: [{name: a, repositories: [check], push: ['robot:probe'], pull: [anonymous]}]}")[0]
	token := filetest.Temp(t, "token", m.Run(0, "token", "create", "--for", "robot:probe", "--actions", "pull,push").Out)

	require.Contains(t, probeMember(m, cli.StatusProblems, "check", "--read-only").Cause, "image is missing")
	require.Equal(t, "upload", probeMember(m, cli.StatusProblems, "check").Failed)
	require.Contains(t, probeMember(m, cli.StatusProblems, "other", "--token-file", token).Cause, "A rule refuses")
	require.Len(t, probeMember(m, 0, "check", "--token-file", token).Steps, 7)
	require.Len(t, probeMember(m, 0, "check", "--read-only").Steps, 4)

	filetest.Write(t, token, "s3cr3t")
	require.Equal(t, "login", probeMember(m, cli.StatusProblems, "check", "--token-file", token).Failed)
	require.Equal(t, cli.StatusUsage, clitest.Run(t, "probe", m.Base, "../check").Status)
	m.Kill()
	require.Equal(t, "connect", probeMember(m, cli.StatusProblems, "check").Failed)
}

func TestProbeOnEveryBackend(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, kind := range clitest.SiteBackends {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			members := clitest.StartSite(t, kind, "")
			members[0].PushTag("v1", http.StatusCreated)
			for _, m := range members {
				probeMember(m, 0, "shop/app")
			}
			require.Contains(t, probeMember(members[0], cli.StatusProblems, "shop/app:v1").Cause, "would replace")
		})
	}
}
