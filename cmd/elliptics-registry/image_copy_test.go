package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/imagecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestCopyCommand(t *testing.T) {
	longtest.Skip(t)
	s := newDailySite(t, 1)
	for _, step := range []struct {
		user, line string
		status     int
		want       string
	}{
		{"writer", "copy URL shop/app:a shop/release", 0, "copied shop/release:a (no attachments)\n"},
		{"writer", "copy URL shop/app:v1 shop/release:a --dry-run", 0, "the tag would move from sha256:"},
		{"writer", "copy URL shop/app@SHORT shop/release", 0, "copied shop/release@sha256:"},
		{"writer", "copy URL copy/app:1 shop/release", 0, "copied shop/release:1"},
		{"writer", "copy URL shop/app:a shop/app:v1 --dry-run", 1, "is immutable"},
		{"writer", "copy URL shop/app:a shop/app:v9 --dry-run", 0, "makes the tag immutable"},
		{"root", "copy URL shop/app:a public/app --dry-run", 0, "the destination is public"},
		{"writer", "copy URL shop/app:missing shop/release", 1, "copy: shop/app:missing: unknown"},
		{"writer", "copy URL shop/app:a copy/app", 1, "follow promote"},
		{"writer", "copy URL shop/app:a docker.io/library/alpine --dry-run", 1, "mirror"},
		{"writer", "copy URL docker.io/alpine:3 shop/alpine", 1, "ORAS"},
		{"writer", "copy URL private/app:1 shop/release", 1, "no repository of this name"},
		{"writer", "copy URL private/missing:1 shop/release", 1, "no repository of this name"},
		{"writer", "copy URL shop/app public/app", 2, "lack the permission push"},
		{"writer", "copy URL shop shop/all", 1, "one repository at a time"},
		{"writer", "copy URL shop/app shop/release:1", 2, "whole repository"},
		{"writer", "copy URL shop/app:a shop/release@SHORT", 2, "omit the digest"},
		{"writer", "copy URL shop/app:a docker://registry.example.com/shop/release", 2, "omit the address of the registry: shop/release"},
		{"writer", "copy URL shop/app:a shop/release --wait=-1s", 2, "negative"},
		{"writer", "copy URL shop/app:a 127.0.0.1/shop/release", 2, "write shop/release instead"},
		{"root", "copy URL shop/app:a 127.0.0.1/shop/release", 2, "write shop/release instead"},
		{"root", "copy URL shop/app:a other.example/shop --wait 1m", 0, "stays in this registry"},
		{"", "copy URL public/base:1 public/other", 2, "docker login"},
	} {
		login := ""
		if step.user != "" {
			login = step.user + ":" + clitest.WorldPassword
		}
		r := s.Remotely(login, step.line)
		require.Equal(t, step.status, r.Status, "%s: %s", step.line, r.Text())
		require.Contains(t, r.Text(), step.want, step.line)
	}
}

// An image whose only name is its digest tag is shown, renamed, and kept like a tagged one.
func TestDigestTagAsOnlyName(t *testing.T) {
	longtest.Skip(t)
	s := clitest.NewSite(t, "")
	servertest.Edit(t, s.File(), "storage: {", "storage: {delete: {enabled: true}, ")
	s.Serve()
	push := func(content string, tags ...string) string {
		name := images.DigestTag(registrytest.Image(content).Digest)
		for _, tag := range append(tags, name) {
			s.API().Push("old", registrytest.Image(content), tag)
		}
		return name
	}
	run := func(command string, args ...string) string {
		return clitest.Run(t, append([]string{command, s.Base}, args...)...).Expect(t, 0).Out
	}
	mirrored, overwritten, current := push("mirrored"), push("one", "latest"), push("two", "latest")

	page := s.API().Expect(http.StatusOK, http.MethodGet, "/ui/repository/old", nil, "Accept", "application/json").Text()
	require.Regexp(t, `"tags": ?3`, page)
	require.Contains(t, page, mirrored)
	require.Contains(t, page, overwritten)
	require.NotContains(t, page, current)
	require.Regexp(t, `"tags": ?3`, run("du", "old", "--json"))
	require.Equal(t, fmt.Sprintf("copied new:%s (no attachments)\ncopied new:%s (no attachments)\ncopied new:latest (no attachments)\n", mirrored, overwritten),
		run("copy", "old", "new"))
	require.Contains(t, run("ls", "new"), current)
	clitest.Run(t, "copy", s.Base, "old:latest", "new:"+mirrored).Expect(t, 2)

	require.Contains(t, run("rm", "old:latest", "--dry-run"), "would remove tag "+current)
	require.Contains(t, run("rm", "old", "--untagged"), "removed 0 untagged images")
	require.Contains(t, run("rm", "old", "--untagged", "--digest-tagged", "--dry-run"), "would remove tag "+overwritten)
	require.Contains(t, run("rm", "old", "--untagged", "--digest-tagged"), "removed 1 untagged image")
	require.Contains(t, run("ls", "old"), mirrored)
	run("rm", "old:"+mirrored)
	require.Contains(t, run("ls", "old", "--deleted", "--json"), mirrored)
	clitest.Run(t, "rm", s.Base, "old:latest", "--digest-tagged").Expect(t, 2)
}

// A repository is copied in the order of its last pushes, and a refused tag does not stop the
// others.
func TestCopyRepository(t *testing.T) {
	t.Parallel()
	s := clitest.NewSite(t, `policy: {immutable: [{name: releases, repositories: [new], tags: [b]}]}`)
	s.Serve()
	for _, tag := range []string{"c", "b", "a"} {
		image := s.API().Push("old", registrytest.Image(tag), tag)
		s.API().Push("old", registrytest.Image("signature of "+tag), images.DigestTag(image.Digest)+".sig")
	}
	s.API().Push("old", registrytest.Image("c"), "c") // This push only changes the tag's rank.
	s.API().Push("new", registrytest.Image("another release"), "b")

	r := clitest.Run(t, "copy", s.Base, "old", "new").Expect(t, cli.StatusProblems)
	require.Equal(t, "copied new:a (1 attachment)\ncopied new:c (1 attachment)\n", r.Out)
	require.Equal(t, 1, strings.Count(r.ErrOut, "Podman"), r.ErrOut)
	require.Regexp(t, `(?s)cannot copy old:b: .*is immutable.*1 of 3 tags could not be copied: b`, r.ErrOut)

	var report imagecmd.CopyReport
	clitest.DecodeStrictly(t, clitest.Run(t, "copy", s.Base, "old", "new", "--json").Expect(t, cli.StatusProblems).Out, &report)
	require.Len(t, report.Copied, 2)
	require.True(t, report.Copied[0].Unchanged)
	require.Equal(t, "old:b", report.Failed[0].Source)
	require.Equal(t, "already there: new:a (1 attachment)\n", clitest.MustRun(t, "copy", s.Base, "old:a", "new").Out)
}

func TestCopyOfRepositoryPassesUnscannedTag(t *testing.T) {
	t.Parallel()
	s := clitest.NewSite(t, `policy: {access: [{name: all, repositories: ["**"], push: [anonymous]}], pull: [{name: scanned, repositories: [old], severity: critical, grace: 0s, requirescan: true, mode: enforce}]}`)
	pusher := s.Serve()
	s.API().Push("old", registrytest.Image("unscanned"), "1")
	scanned := s.API().Push("old", registrytest.Image("scanned"), "2")
	_, err := scans.New(pusher.Store).Put(t.Context(), "old", scanned.Digest, &scan.Report{Scanner: "test 1"})
	require.NoError(t, err)

	r := clitest.Run(t, "copy", s.Base, "old", "new").Expect(t, cli.StatusIncomplete)
	require.Equal(t, "copied new:2 (no attachments)\n", r.Out)
	require.Contains(t, r.ErrOut, "1 of 2 tags could not be copied: 1")
}

func TestCopyWaitsForTheVerdict(t *testing.T) {
	t.Parallel()
	s := clitest.NewSite(t, `policy: {access: [{name: all, repositories: ["**"], push: [anonymous]}], pull: [{name: scanned, repositories: [prod], severity: critical, grace: 0s, requirescan: true, mode: enforce}]}`)
	pusher := s.Serve()
	storeScan := func(image registrytest.Manifest, findings ...scan.Finding) {
		_, err := scans.New(pusher.Store).Put(t.Context(), "prod", image.Digest, &scan.Report{Scanner: "test 1", Findings: findings})
		require.NoError(t, err)
	}
	run := func(status int, args ...string) string {
		return clitest.Run(t, append([]string{"copy", s.Base}, args...)...).Expect(t, status).Text()
	}
	first := s.API().Push("staging", registrytest.Image("first"), "1")
	require.Contains(t, run(0, "staging:1", "prod", "--dry-run"), `enforces the pull rule "scanned"; use --wait`)

	startWaiting := func(image registrytest.Manifest, destination string) <-chan clitest.Result {
		result := make(chan clitest.Result, 1)
		go func() { result <- clitest.Run(t, "copy", s.Base, "staging:1", destination, "--wait", "1m") }()
		clitest.Await(t, "the image is copied", func() bool {
			_, err := pusher.Store.Manifest(t.Context(), "prod", image.Digest)
			return err == nil
		})
		return result
	}

	// The source's tag moves while the command waits.
	finished := startWaiting(first, "prod")
	second := s.API().Push("staging", registrytest.Image("second"), "1")
	storeScan(first)
	(<-finished).Expect(t, 0)
	s.API().Pull("prod", "1", first)

	require.Contains(t, run(cli.StatusIncomplete, "staging:1", "prod", "--wait", "150ms"), "prod:1 is unchanged")
	require.Contains(t, run(cli.StatusIncomplete, "staging", "prod", "--wait", "0"), "1 of 1 tag could not be copied")
	storeScan(second, scan.Finding{ID: "CVE-2026-1000", Severity: scan.Critical, Package: "lodash", Version: "1", Fix: "2"})
	require.Contains(t, run(cli.StatusProblems, "staging:1", "prod", "--wait", "1m"), "CVE-2026-1000")
	s.API().Pull("prod", "1", first)

	// The scanner takes the newest image first, so a later release can overtake a waiting one.
	for _, tag := range []string{"1", "new"} {
		older := s.API().Push("staging", registrytest.Image("older "+tag), "1")
		finished = startWaiting(older, "prod:"+tag)
		newer := s.API().Push("prod", registrytest.Image("newer "+tag), tag)
		storeScan(newer)
		require.Contains(t, (<-finished).Expect(t, cli.StatusProblems).Text(), "another image meanwhile")
		s.API().Pull("prod", tag, newer)
	}
}

// On every kind of storage, the other machines, a follower, and the backup receive a copy.
func TestCopyReachesFollowerAndBackup(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	for _, backend := range []string{"embedded", "cluster", "groups"} {
		t.Run(backend, func(t *testing.T) {
			fake := s3test.NewServer(t)
			members := clitest.StartSite(t, backend, servertest.BucketSection(fake.Options))
			first, last := members[0], members[len(members)-1]
			follower := clitest.NewSite(t, fmt.Sprintf(`follow: [{name: hq, url: %q, check: 100ms, repositories: [release]}]`, first.Base))
			follower.Serve()
			image := registrytest.Build("build", registrytest.Image("amd64"), registrytest.ImageFor("arm64", registrytest.Layer("arm64")))
			sbom := registrytest.Referrer(image.Children[0], "application/spdx+json", registrytest.Layer("packages"))
			signature, signatureTag := registrytest.Image("signature"), images.DigestTag(image.Digest)+".sig"
			first.API().Push("staging", image, "1")
			first.API().Push("staging", sbom)
			first.API().Push("staging", signature, signatureTag)
			hasCopy := func(c registrytest.Client) bool {
				return c.TryPull("release", "1", image) == nil && c.TryPull("release", signatureTag, signature) == nil &&
					c.TryPull("release", string(sbom.Digest), sbom) == nil
			}

			require.Equal(t, "copied release:1 (2 platforms, 4 attachments)\n", clitest.MustRun(t, "copy", last.Base, "staging:1", "release").Out)
			require.True(t, hasCopy(first.API()))
			clitest.Await(t, "the follower has the copy", func() bool { return hasCopy(follower.API()) })

			clitest.MustRun(t, "repository", "rm", first.Base, "staging")
			first.Run(0, "bucket", "sync")
			for _, m := range members {
				m.Stop()
			}
			restored := clitest.NewSite(t, strings.Replace(servertest.BucketSection(fake.Options), "{", "{restore: true, askowner: false, ", 1))
			restored.Serve()
			require.True(t, hasCopy(restored.API()))
		})
	}
}
