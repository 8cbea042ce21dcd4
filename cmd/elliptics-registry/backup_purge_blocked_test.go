package main

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestPurgeOfABlock(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	s := clitest.NewBucketSite(t, fake)
	const rule = "policy: {immutable: [{name: releases, repositories: ['**'], tags: ['v*']}]}\n"
	s.Configure("storage: {", rule+"storage: {")
	audit := s.EnableAudit()
	s.Serve()
	api, base, secret := s.API(), registrytest.Layer("the base"), registrytest.Layer(registrytest.Tar(".env", "password=s3cr3t"))
	clean := api.Push("app", registrytest.ImageFor("amd64", base), "clean")
	leak := api.Push("app", registrytest.ImageFor("amd64", base, secret), "v1", "v1.0")
	provenance := api.Push("app", registrytest.Referrer(leak, "application/example", registrytest.Layer("the provenance")))
	api.Push("other", registrytest.Index(registrytest.ImageFor("amd64", base, secret, registrytest.Layer("more")), clean), "deployed")
	clitest.MustRun(t, "running", "report", s.Base, "production", "--host", "registry.test", "--file", s.Write("report", "registry.test/other:deployed\nregistry.test/app:v1"))
	s.Run(0, "bucket sync")
	s.Stop() // A command waits until a running server enforces the block.

	purge := "purge --blocked " + string(secret.Digest)
	require.Contains(t, s.Run(cli.StatusProblems, purge+" --yes"), `run "block add" first`)
	require.Contains(t, s.Run(0, "block add app:v1 --file /.env --reason INC-18 --yes"), purge)
	s.Run(cli.StatusUsage, purge+" --keep-shared")
	var report backupcmd.BlockedPurgeReport
	s.JSON(cli.StatusProblems, purge+" --backups --yes", &report)
	require.Len(t, report.Images, 3)
	require.Len(t, report.Obstacles, 5, "three running manifests, and two tags")
	s.Configure(rule, "")
	require.Contains(t, s.Run(cli.StatusProblems, purge+" --backups --yes"), "--include-running")

	purge += " --include-running"
	preview := s.Run(cli.StatusUsage, purge+" --backups")
	for _, want := range []string{"tagged v1, v1.0", "tagged deployed", "would purge attachment app@" + string(provenance.Digest), "would delete blob " + string(secret.Digest)} {
		require.Contains(t, preview, want)
	}
	require.NotContains(t, preview, "would delete blob "+string(base.Digest))
	require.Contains(t, s.Run(cli.StatusProblems, purge+" --yes"), "repeat the command with --backups")
	require.NotEmpty(t, clitest.BlobObjects(t, fake.Client(t), string(secret.Content)))
	require.Equal(t, 4, strings.Count(filetest.Read(t, audit), `"action":"purge"`))

	s.JSON(0, purge+" --backups --yes", &report)
	require.True(t, report.Complete)
	for _, content := range []string{string(secret.Content), "more", "the provenance", string(leak.Blobs[0].Content)} {
		require.Empty(t, clitest.BlobObjects(t, fake.Client(t), content))
	}
	require.NotEmpty(t, clitest.BlobObjects(t, fake.Client(t), string(base.Content)))
	s.Run(0, "garbage-collect --now")
	s.Serve()
	s.API().Pull("app", "clean", clean)
	s.API().Pull("other", string(clean.Digest), clean)
	s.API().Expect(http.StatusNotFound, "GET", "/v2/other/manifests/deployed", nil)
	s.Run(0, "fsck")
}

// The snapshots outlive the images that garbage collection has erased.
func TestPurgeOfABlockOfErasedImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	base, secret := registrytest.Layer("the base"), registrytest.Layer(registrytest.Tar(".env", "password=s3cr3t"))
	leak, arm := registrytest.ImageFor("amd64", base, secret), registrytest.ImageFor("arm64", registrytest.Layer("another platform"))
	index, clean := registrytest.Build("1", leak, arm), registrytest.ImageFor("amd64", base)
	sbom := registrytest.Referrer(index, "application/example", registrytest.Layer("the SBOM"))
	child := registrytest.ImageFor("amd64", base, secret, registrytest.Layer("more"))
	ofLeak := slices.Concat([]registrytest.Blob{leak.Blobs[0], sbom.Blobs[1]}, index.Children[2].Blobs)
	ofArm, ofChild := slices.Concat(arm.Blobs, index.Children[3].Blobs), child.Blobs[:1]
	const erase = "erase"
	blockIndex, blockFile := "block add "+string(index.Digest)+" --reason INC-18 --yes", "block add app:1 --file /.env --reason INC-18 --yes"
	purgeIndex, purgeFile := "purge --blocked "+string(index.Digest)+" --backups --yes", "purge --blocked "+string(secret.Digest)+" --backups --yes"
	for name, c := range map[string]struct {
		steps      []string
		gone, kept []registrytest.Blob
	}{
		"erased before the block": {[]string{erase, blockIndex, purgeIndex}, slices.Concat(ofLeak, ofArm), child.Blobs},
		"with descendants":        {[]string{blockIndex + " --built-on", erase, purgeIndex + " --built-on"}, slices.Concat(ofLeak, ofArm, ofChild, []registrytest.Blob{secret}), nil},
		"without the descendants": {[]string{blockIndex + " --built-on", erase, purgeIndex}, slices.Concat(ofLeak, ofArm, []registrytest.Blob{secret}), ofChild},
		"a file":                  {[]string{blockFile, erase, purgeFile}, slices.Concat(ofLeak, ofChild, []registrytest.Blob{secret}), ofArm},
		"one block after another": {
			[]string{erase, blockIndex, "block add " + string(child.Digest) + " --reason INC-18 --yes", purgeIndex, "purge --blocked " + string(child.Digest) + " --backups --yes"},
			slices.Concat(ofLeak, ofArm, ofChild, []registrytest.Blob{secret}), nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			fake := s3test.NewServer(t)
			s := clitest.NewBucketSite(t, fake)
			s.Serve()
			s.API().Push("app", index, "1")
			s.API().Push("app", sbom)
			s.API().Push("other", clean, "clean")
			s.API().Push("other", child, "child")
			s.Run(0, "bucket sync")
			s.Stop()
			for _, step := range c.steps {
				if step == erase {
					s.Run(0, "rm app:1 other:clean other:child")
					step = "garbage-collect --now"
				}
				s.Run(0, step)
			}
			for _, blob := range c.gone {
				require.Empty(t, clitest.BlobObjects(t, fake.Client(t), string(blob.Content)), "%.200q", blob.Content)
			}
			for _, blob := range slices.Concat(c.kept, clean.Blobs) {
				require.NotEmpty(t, clitest.BlobObjects(t, fake.Client(t), string(blob.Content)), "%.200q", blob.Content)
			}
		})
	}
}
