package main

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The test follows docs/runbooks/malicious-image.md. A leaked token has moved a tag and pushed an
// immutable one, and others have then promoted the image and built on it.
func TestMaliciousImageManual(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewAuditedSite(t, s3test.NewServer(t), []string{"root", "ci", "lead", "node"}, `auth: {htpasswd: {realm: test, path: USERS}}
policy:
  access: [{name: all, repositories: ["**"], pull: [node], push: [ci, lead, root], delete: [lead, root]}, {name: operators, admin: [root]}]
  immutable: [{name: releases, repositories: ["**"], tags: ["v*"]}]
`)
	s.Configure("storage: {", "storage: {delete: {enabled: true}, ")
	require.NoError(t, s.Start())
	reconfigure := func(old, replacement string) {
		s.ShutDown()
		s.Configure(old, replacement)
		require.NoError(t, s.Start())
	}
	tokens := map[string]string{"root": s.Write("root", s.Token("root")), "lead": s.Write("lead", s.Token("lead"))}
	run := func(user, line string) clitest.Result {
		return clitest.Run(t, append(strings.Fields(strings.Replace(line, "URL", s.Base, 1)), "--token-file", tokens[user])...)
	}
	pull := func(repository, tag string) int {
		return s.As("node").Status("GET", "/v2/"+repository+"/manifests/"+tag)
	}

	backdoor := registrytest.Layer("a backdoor")
	good := s.As("ci").Push("shop/base", registrytest.ImageFor("amd64", registrytest.Layer("good")), "17")
	bad := s.As("ci").Push("shop/base", registrytest.ImageFor("amd64", backdoor), "17", "v1.4")
	run("lead", "copy URL shop/base:17 staging/base:current").Expect(t, 0)
	s.As("lead").Push("shop/worker", registrytest.ImageFor("amd64", backdoor, registrytest.Layer("worker")), "1")
	require.Equal(t, http.StatusOK, pull("staging/base", "current"))

	page := strings.NewReplacer("https://registry.example.com", "URL", "sha256:9b2a…", string(bad.Digest), "sha256:47c1…", string(good.Digest)).
		Replace(filetest.Read(t, "../../docs/runbooks/malicious-image.md"))
	steps := regexp.MustCompile(`(?m)^ +[$#] elliptics-registry (.*)`).FindAllStringSubmatch(page, -1)
	require.Len(t, steps, 5)
	require.Contains(t, run("root", steps[0][1]).Expect(t, 0).Out, "shop/worker")
	run("root", steps[1][1]).Expect(t, 0)
	for repository, tag := range map[string]string{"shop/base": "v1.4", "staging/base": "current", "shop/worker": "1"} {
		require.Equal(t, http.StatusForbidden, pull(repository, tag), repository)
	}

	var uses web.UsedPage
	s.As("root").GetJSON(regexp.MustCompile(`/ui/used/\S+`).FindString(page), &uses)
	require.Len(t, uses.Copies, 2)
	require.Len(t, uses.Descendants, 1)
	var pullers []string
	for _, p := range uses.Pullers {
		pullers = append(pullers, p.User+" "+p.Repository)
	}
	require.Contains(t, pullers, "node staging/base")

	require.Contains(t, run("root", steps[2][1]).Expect(t, 0).Out, good.Digest)
	run("root", steps[3][1]).Expect(t, 0)
	run("root", "copy URL shop/base:17 staging/base:current").Expect(t, 0)
	require.Equal(t, http.StatusOK, pull("staging/base", "current"))

	reconfigure(`tags: ["v*"]`, `tags: ["v*"], except: [v1.4]`)
	run("root", "rm URL shop/base:v1.4").Expect(t, 0)
	reconfigure(", except: [v1.4]", "")
	require.Contains(t, run("lead", "undelete URL shop/base:v1.4").Failure(t), "INC-17")

	s.Run(0, steps[4][1])
	for _, image := range slices.Concat(uses.Copies, uses.Descendants) {
		require.Equal(t, http.StatusNotFound, s.As("node").Status("GET", "/v2/"+image.Repository+"/blobs/"+string(backdoor.Digest)))
	}
	require.Equal(t, http.StatusOK, pull("staging/base", "current"))
	again := s.As("ci").Do("PUT", "/v2/shop/base/manifests/17", bad.Content, "Content-Type", bad.MediaType)
	require.Contains(t, again.Text(), "INC-17")
}
