package main

import (
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A dry run with --now reports what --now would remove. It does not list those objects as kept, and
// does not suggest adding --now. "du" reports which repository holds the space, and when the space
// will be freed.
func TestDryRunOfCollectionNow(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var gone v1.Descriptor
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		p.Image("shop/app", "1.0", "anna", "the app", nil)
		gone = p.Image("shop/app", "2.0", "anna", "the next app", nil)
		p.Delete("shop/app", gone, "anna")
	})
	run := func(args ...string) string { return clitest.InStore(t, dir, args...) }
	image := "manifest shop/app@" + string(gone.Digest) + "\n"
	later := run("garbage-collect", "--dry-run")
	require.Regexp(t, `^kept until \S+Z: `+image, later)
	require.Contains(t, later, "to free it immediately, use --now")

	now := run("garbage-collect", "--dry-run", "--now")
	require.True(t, strings.HasPrefix(now, "would remove "+image), now)
	require.Contains(t, now, "would remove 1 manifest, 1 blob (12 B), 0 uploads\n")
	require.NotContains(t, now, "kept")
	require.NotContains(t, now, "--now")

	used := run("du")
	require.Regexp(t, `\n12 B +\(deleted images, unfinished pushes\)\n`, used)
	require.Regexp(t, `\nthe space of deleted images and unfinished pushes will be free by \d{4}-\S+Z\n`, used)
	run("garbage-collect", "--now")
	require.NotContains(t, run("du"), "deleted images")
}
