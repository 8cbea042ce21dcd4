package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// These tests mostly wait for a quorum that never comes. Parallel tests start roughly in reverse
// order of their files, so this file's name lets the other tests run during that wait.

var survivingBuild = registrytest.Build("1", registrytest.Image("attested"))

// startSurvivor returns the only running member of a cluster of three. The member requires a login,
// has stored the returned token, and mirrors a registry whose tag app:bad is blocked. After the
// loss of the quorum, it was restarted with a configuration that the function edit has changed.
func startSurvivor(t *testing.T, edit func(string) string) (m *clitest.Member, image digest.Digest, token string) {
	t.Helper()
	upstream := clitest.StartSite(t, "embedded", "")
	image = clitest.PushTestImage(t, upstream)
	members, _ := clitest.StartTestCluster(t, 3)
	m = members[2]
	m.API().Push("app", survivingBuild, "attested")
	users := filetest.Temp(t, "users", clitest.UsersWith(t, "s3cr3t", "anna"))
	m.Restart(func(s string) string {
		return s + fmt.Sprintf("auth: {htpasswd: {realm: test, path: %q}}\nmirror: {registries: [{name: example.com, url: %q}]}\n", users, upstream[0].Base)
	})
	m.Await("/readyz")
	created := clitest.RunProgram(t, nil, "token", "create", "--for", "robot:ci", "--actions", "pull,push", "--config", m.Config)
	token = regexp.MustCompile(`ellreg_\w+`).FindString(created.Out)
	require.NotEmpty(t, token, created.ErrOut)
	m.Run(0, "mirror", "block", "example.com/app:bad")
	require.Equal(t, http.StatusOK, m.Get("/v2/app/manifests/"+image.String(), token).StatusCode)

	members[0].Kill()
	members[1].Kill()
	m.Restart(edit)
	return m, image, token
}

func withStaleReads(mode string) func(config string) string {
	return func(s string) string { return strings.Replace(s, "embedded:", "stalereads: "+mode+", embedded:", 1) }
}

// With stale reads of digests, logins with a password still work without a quorum, but stored
// tokens do not. A mirror passes images that it has not cached through from the upstream.
func TestAccessWithoutQuorum(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m, image, token := startSurvivor(t, withStaleReads("digests"))
	byDigest := "/v2/app/manifests/" + image.String()
	require.Equal(t, http.StatusOK, m.Get(byDigest, "s3cr3t").StatusCode)
	require.Equal(t, http.StatusUnauthorized, m.Get(byDigest, "wrong").StatusCode)
	require.Equal(t, http.StatusServiceUnavailable, m.Get(byDigest, token).StatusCode)
	require.Equal(t, http.StatusOK, m.Get("/v2/example.com/app/manifests/"+image.String(), "s3cr3t").StatusCode)
	require.Equal(t, http.StatusOK, m.Get("/v2/example.com/app/blobs/"+digest.FromString("{}").String(), "s3cr3t").StatusCode)

	// Docker 29 needs the referrers of an attestation. Those of an image still need a quorum.
	referrers := "/v2/app/referrers/" + survivingBuild.Children[1].Digest.String()
	listed := m.Get(referrers, "s3cr3t")
	require.Equal(t, http.StatusOK, listed.StatusCode)
	require.Contains(t, listed.Header.Get("Warning"), "no quorum")
	require.Equal(t, http.StatusServiceUnavailable, m.Get(referrers, token).StatusCode)
	for _, subject := range []digest.Digest{image, digest.FromString("unknown")} {
		refused := m.Get("/v2/app/referrers/"+subject.String(), "s3cr3t")
		require.Equal(t, http.StatusServiceUnavailable, refused.StatusCode)
		require.Contains(t, refused.Text(), "no quorum")
	}

	// "status" blames the quorum, and not the token.
	tokenFile := filetest.Temp(t, "token", token)
	status := clitest.RunProgram(t, nil, "status", m.Base, "--token-file", tokenFile)
	require.Regexp(t, `critical +registry-unavailable .*quorum`, status.Out, status.ErrOut)
}

// If the operator has opted in to all stale reads, stored tokens and tags work without a quorum
// too. A mirror still refuses blocked images.
func TestAccessWithAllStaleReads(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m, image, token := startSurvivor(t, withStaleReads("all"))
	require.Equal(t, http.StatusOK, m.Get("/v2/app/manifests/latest", token).StatusCode)
	require.Equal(t, http.StatusOK, m.Get("/v2/app/tags/list", token).StatusCode)
	require.Equal(t, http.StatusOK, m.Get("/v2/app/referrers/"+image.String(), token).StatusCode)
	require.Equal(t, http.StatusOK, m.Get("/v2/example.com/app/manifests/latest", "s3cr3t").StatusCode)
	require.Equal(t, http.StatusForbidden, m.Get("/v2/example.com/app/manifests/bad", "s3cr3t").StatusCode)
}

// TestQuorumLossManual runs the commands of docs/runbooks/lost-quorum.md on the last of three
// members.
func TestQuorumLossManual(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	text := filetest.Read(t, "../../docs/runbooks/lost-quorum.md")
	members, image := clitest.StartTestCluster(t, 3)
	m := members[2]
	members[0].Kill()
	members[1].Kill()

	const noQuorum = "no quorum: 1 of 3 machines is reachable, 2 are needed"
	const advice = "The cluster has no quorum"

	// Commands that need a quorum fail with the same advice that "cluster status" gives. They wait
	// for the quorum first, as do the requests below, so all of them run concurrently.
	var commands sync.WaitGroup
	defer commands.Wait() // also if the test fails
	// The commands start once "cluster status" has noticed that the quorum is lost.
	awaitAdvice := sync.OnceFunc(func() {
		assert.Eventually(t, func() bool {
			return strings.Contains(clitest.RunProgram(t, nil, "cluster", "status", "--config", m.Config).Out, advice)
		}, clitest.StoreTimeout, 200*time.Millisecond)
	})
	for _, args := range [][]string{{"ls"}, {"rm", "app:latest"}, {"fsck"}, {"fsck", "--repair"}, {"scrub"}, {"token", "list"}} {
		commands.Go(func() {
			awaitAdvice()
			r := clitest.RunProgram(t, nil, append(args, "--config", m.Config)...)
			assert.Equal(t, 3, r.Status, args)
			assert.Contains(t, r.ErrOut, advice, args)
			assert.NotContains(t, r.ErrOut, "group", args)
		})
	}
	for _, path := range []string{"/v2/app/manifests/" + image.String(), "/readyz"} {
		m.API().Expect(http.StatusServiceUnavailable, "GET", path, nil, "Accept", clitest.OciImage)
	}
	commands.Wait()

	byDefault := filetest.Read(t, m.Config)
	m.Restart(withStaleReads("digests"))
	m.Await("/readyz")
	warning := m.API().Expect(http.StatusOK, "GET", "/v2/app/manifests/"+image.String(), nil, "Accept", clitest.OciImage).Header.Get("Warning")
	require.NotEmpty(t, warning)
	require.Contains(t, text, "Warning: "+warning)
	for path, want := range map[string]int{
		"/v2/app/manifests/latest":                               http.StatusServiceUnavailable,
		"/v2/app/blobs/" + digest.FromString("missing").String(): http.StatusServiceUnavailable,
		"/readyz": http.StatusOK,
	} {
		require.Contains(t, m.API().Expect(want, "GET", path, nil, "Accept", clitest.OciImage).Text(), noQuorum, path)
	}
	m.Restart(func(string) string { return byDefault })

	rescued := filepath.Join(t.TempDir(), "rescued")
	here := strings.NewReplacer("/var/backups/rescued", rescued, "/etc/elliptics-registry/config.yml", m.Config)
	blocks := regexp.MustCompile("(?s)<!-- survivor (running|stopped) -->\\s+```console\n(.*?)```").FindAllStringSubmatch(text, -1)
	require.Len(t, blocks, strings.Count(text, "```console"), "every block is run")
	running := true
	for _, block := range blocks {
		switch {
		case block[1] == "stopped":
			m.Kill()
			running = false
			// An operator may have run "cluster rejoin" first. The recovery must cancel the pending
			// rejoin.
			m.Run(0, "cluster", "rejoin", "--accept-loss")
		case !running:
			m.Start()
			m.Await("/v2/app/manifests/latest")
			running = true
		}
		for line := range strings.Lines(strings.TrimSpace(block[2])) {
			r := clitest.RunProgram(t, nil, strings.Fields(here.Replace(line))[2:]...)
			require.Zero(t, r.Status, "%s%s%s", line, r.Out, r.ErrOut)
		}
	}
	require.Equal(t, []string{"latest"}, clitest.TagsIn(t, filepath.Join(rescued, "app")))

	for _, lost := range members[:2] {
		require.NoError(t, os.RemoveAll(lost.Data))
		lost.Start()
	}
	for _, m := range members {
		m.Await("/v2/app/manifests/latest")
	}
}
