package upgrade_test

import (
	"bytes"
	"errors"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestDamagedListingIsRefused(t *testing.T) {
	longtest.Skip(t)
	intact := newFormer(t, 1)
	intact.image(driverfs.New(intact.open()), "app", "1", 100, "")
	for _, key := range intact.Keys(1, "dir:") {
		f := intact.clone()
		journal := f.Values[1][key]
		journal.Data = bytes.Repeat([]byte{0}, len(journal.Data))
		f.Values[1][key] = journal
		s := f.open()
		require.Error(t, upgrade.Check(t.Context(), s), "%s: the store looks empty", key)
		before := f.Snapshot(1, "")
		_, err := run(t, s)
		require.ErrorIs(t, err, driverfs.ErrIncomplete, key)
		require.Equal(t, before, f.Snapshot(1, ""), key)

		c := driverfs.NewChecker(driverfs.New(s), driverfs.CheckOptions{Options: check.Options{Repair: true}})
		_, err = c.CheckListings(t.Context(), 1)
		require.NoError(t, err)
		_, err = run(t, s)
		require.NoError(t, err, key)
		f.requireConverted(newImages(t, s))
	}
}

// An upload's send intents name only its first path. They expire when its chunks may long belong to
// another record.
func TestSendIntentsRemoveNoLayer(t *testing.T) {
	longtest.Skip(t)
	for _, state := range []string{"moved", "converted", "converted unfinished"} {
		for _, ownerLog := range []string{"intact", "damaged", "discarded"} {
			if ownerLog == "discarded" && state != "moved" {
				continue // Only fsck's check of files restores a young owner log.
			}
			t.Run(state+" with "+ownerLog+" owner log", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { outliveIntents(t, state, ownerLog) })
			})
		}
	}
}

func outliveIntents(t *testing.T, state, ownerLog string) {
	ctx := t.Context()
	f := newFormer(t, 1)
	s := f.open()
	require.NoError(t, s.InitTrash(ctx))
	fs := driverfs.New(s)
	layer := kvtest.Random(2<<20, 1) // Each half needs two intents.
	layer = append(layer, layer[:200_000]...)
	d := digest.FromBytes(layer)
	upload := path.Join(distpath.Repositories, "app", distpath.Uploads, "1")
	require.NoError(t, fs.SetAttrs(ctx, upload, map[string][]byte{distpath.StartedAt: []byte(time.Now().Format(time.RFC3339))}, true))
	for i, half := range [][]byte{layer[:len(layer)/2], layer[len(layer)/2:]} {
		w, err := fs.Resume(ctx, upload)
		require.NoError(t, err)
		_, err = w.Write(half)
		if i == 1 && state != "converted unfinished" {
			err = errors.Join(err, w.Commit(ctx), fs.Move(ctx, upload, distpath.BlobData(pathOf(d))), fs.Put(ctx, distpath.LayerLink("app", pathOf(d)), []byte(d)))
		}
		require.NoError(t, errors.Join(err, w.Close()))
		time.Sleep(3 * time.Hour) // A plain trash entry would be due.
		_, err = s.EmptyTrash(ctx)
		require.NoError(t, err)
	}
	if state != "moved" {
		_, err := run(t, s)
		require.NoError(t, err)
		f.pushed = []pushed{{"app", d, string(layer), false}}
	}
	if state == "converted unfinished" {
		_, err := newImages(t, s).Finish(ctx, "app", "1", -1, strings.NewReader(""), d, "")
		require.NoError(t, err)
	}
	require.NotEmpty(t, f.Keys(1, "owner:"))
	switch ownerLog {
	case "damaged":
		f.Damage(1, "owner:")
	case "discarded":
		f.RemovePrefix(1, "owner:")
		c := driverfs.NewChecker(fs, driverfs.CheckOptions{Options: check.Options{Repair: true, Grace: 24 * time.Hour}})
		values, err := c.Slice(ctx, 0, 1)
		require.NoError(t, err)
		for _, v := range values {
			_, err := c.CheckRecord(ctx, v)
			require.NoError(t, err)
		}
	}
	for range 2 {
		time.Sleep(48 * time.Hour)
		_, err := s.EmptyTrash(ctx)
		require.NoError(t, err)
	}
	require.Empty(t, f.Keys(1, "trash:"), "the intents have not expired")
	if state != "moved" {
		f.requireConverted(newImages(t, s))
		return
	}
	stored, err := fs.Get(ctx, distpath.BlobData(pathOf(d)))
	require.NoError(t, err)
	require.True(t, bytes.Equal(layer, stored))
}
