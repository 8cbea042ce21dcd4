package follow_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func (s *site) confirm() []string {
	tags, err := follow.Confirm(s.t.Context(), s.Store, "hq", false)
	require.NoError(s.t, err)
	return tags
}

// Restoring a source from an export pushes old images again, so the push times do not reveal the
// restore.
func TestRestoreFromExportIsHeld(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		f, seed := local.follow(source), lastSeed.Add(1)
		imagestest.PutImage(t, source.Store, "app", seed, "latest")
		pass(t, f)
		source.push("app", "latest", "v2")
		pass(t, f)
		before := local.tags()
		source.mount(imagestest.NewMemStore(1))
		imagestest.PutImage(t, source.Store, "app", seed, "latest")
		for _, f := range []*follow.Follower{f, f, local.follow(source)} {
			require.Equal(t, 2, f.Pass(t.Context()).Held)
			require.Equal(t, before, local.tags())
		}
		local.confirm()
		pass(t, f)
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
		source.push("app", "latest")
		pass(t, f)
		require.Equal(t, source.tags(), local.tags(), "later moves need no confirmation")
	})
}

// The follower sees a new source while an import is still filling that source.
func TestUnfinishedRestoreIsHeld(t *testing.T) {
	source, local := twoSites(t)
	f := local.follow(source, func(o *follow.Options) { o.Deletions = false })
	source.push("app", "latest", "v1")
	pass(t, f)
	source.mount(imagestest.NewMemStore(1))
	source.push("app", "first")
	for range 2 {
		require.Equal(t, 2, f.Pass(t.Context()).Held)
	}
	source.push("app", "latest")
	require.Contains(t, told(f.Pass(t.Context())), "app:latest the source's registry ID has changed")
	local.confirm()
	pass(t, f)
	pass(t, f)
	moved := source.push("app", "latest")
	pass(t, f)
	require.Equal(t, moved.Digest, local.tags()["app:latest"])
}

func TestDeliberateRollbackIsFollowed(t *testing.T) {
	source, local := twoSites(t)
	f, seed := local.follow(source), lastSeed.Add(2)
	for _, seed := range []uint64{seed, seed - 1, seed} {
		imagestest.PutImage(t, source.Store, "app", seed, "latest")
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	}
}

func TestFailbackHoldsPushThatSourceHasReplaced(t *testing.T) {
	first, second := twoSites(t)
	first.pushMany("app", 2)
	pass(t, second.follow(first))
	unreplicated := first.push("app", "v1")
	_, err := follow.Promote(t.Context(), second.Store, "hq", follow.Selection{})
	require.NoError(t, err)
	second.pushMany("app", 2)
	back := first.follow(second)
	_, _, err = back.Failback(t.Context(), follow.Selection{})
	require.NoError(t, err)
	require.Contains(t, told(back.Pass(t.Context())), "app:v1 the source does not have the image")
	require.Equal(t, unreplicated.Digest, first.tags()["app:v1"])
	require.Equal(t, []string{"app:v1"}, first.confirm())
	pass(t, back)
	require.Equal(t, second.tags(), first.tags())
}

func TestNewTagsDoNotRaiseLimit(t *testing.T) {
	longtest.Skip(t)
	eachSource(t, func(t *testing.T, source, local *site) {
		source.pushMany("a", 28)
		f := local.follow(source)
		pass(t, f)
		source.pushMany("b", 8)
		source.pushMany("a", 7)
		pass(t, f) // the tags of the initial copy raise the limit immediately
		source.push("a", "v7")
		require.Equal(t, 1, f.Pass(t.Context()).Held)
	})
}

func TestMovesAndDeletionsAreLogged(t *testing.T) {
	source, local := twoSites(t)
	var log bytes.Buffer
	f := local.follow(source, func(o *follow.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	old := source.push("app", "moved", "deleted")
	pass(t, f)
	moved := source.push("app", "moved")
	require.NoError(t, imagestest.DeleteTag(t.Context(), source, "app", "deleted", ""))
	pass(t, f)
	require.Contains(t, log.String(), fmt.Sprintf(`"moved a tag" source=hq name=app:moved from=%s to=%s`, old.Digest, moved.Digest))
	require.Contains(t, log.String(), fmt.Sprintf(`"deleted a tag" source=hq name=app:deleted from=%s`, old.Digest))
}

func TestResumeAfterUndeleteOfMove(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		f := local.follow(source)
		for range 2 {
			source.push("app", "latest")
			pass(t, f)
		}
		_, err := local.Undelete(t.Context(), images.Undelete{Repository: "app", Tag: "latest"})
		require.NoError(t, err)
		_, err = follow.Resume(t.Context(), local.Store, "hq", follow.Selection{})
		require.NoError(t, err)
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	})
}

// The source does not know what runs at this site, so its retention deletes such images.
func TestDeletionOfRunningImageIsHeld(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx, f := t.Context(), local.follow(source, func(o *follow.Options) { o.MaxChanged = 100 })
		byTag, byDigest, unused := source.push("app", "1"), source.push("app", "2"), source.push("app", "3")
		revoked := source.push("app", "4")
		signature := imagestest.Sign(t, source.Store, "app", byTag, ".sig", lastSeed.Add(1))
		revokedSignature := imagestest.Sign(t, source.Store, "app", revoked, ".sig", lastSeed.Add(1))
		pass(t, f)
		report := running.Report{Environment: "standby"}
		for _, reference := range []string{"1", string(byDigest.Digest), "4"} {
			report.Images = append(report.Images, running.Image{Repository: "app", Reference: reference})
		}
		require.NoError(t, running.Replace(ctx, local.Store, report))
		for _, m := range []*images.Manifest{signature, byTag, byDigest, unused, revokedSignature} {
			require.NoError(t, imagestest.DeleteManifest(ctx, source, "app", m.Digest, "test"))
		}

		status := f.Pass(ctx)
		want := []string{"1", "2", "4", "sha256-" + byTag.Digest.Encoded() + ".sig"}
		require.ElementsMatch(t, want, imagestest.TagsOf(t, local.Store, "app"))
		require.Contains(t, told(status), "app:1 the source has deleted it, but its image runs")
		local.confirm()
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	})
}
