package driver_test

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/registry/storage"
	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// These tests replay the calls with which Distribution copies a resumed upload before it moves it.

const copyName = "verified-0199c0de-7a11-7000-8000-0123456789ab"

// copyUpload commits upload 1, and writes its copy without committing that.
func copyUpload(t *testing.T, d storagedriver.StorageDriver, content []byte) storagedriver.FileWriter {
	begin(t, d, 1)
	w := writer(t, d, upload(1, "data"), true)
	write(t, w, content)
	require.NoError(t, w.Commit(t.Context()))
	require.NoError(t, w.Close())
	source, err := d.Reader(t.Context(), upload(1, "data"), 0)
	require.NoError(t, err)
	defer source.Close()
	w = writer(t, d, upload(1, copyName), false)
	_, err = io.Copy(w, source)
	require.NoError(t, err)
	return w
}

func TestVerifiedCopy(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	content := random(1, 200_000)
	blob, copied := at(digest.FromBytes(content)), upload(1, copyName)
	for name, end := range map[string]func(*testing.T, storagedriver.StorageDriver, storagedriver.FileWriter){
		"moved": func(t *testing.T, d storagedriver.StorageDriver, w storagedriver.FileWriter) {
			require.NoError(t, w.Commit(t.Context()))
			require.NoError(t, w.Close())
			require.NoError(t, d.Move(t.Context(), copied, blob))
			require.NoError(t, d.Delete(t.Context(), upload(1, "")))
			require.Equal(t, content, get(t, d, blob))
		},
		"published by another push": func(t *testing.T, d storagedriver.StorageDriver, w storagedriver.FileWriter) {
			require.NoError(t, w.Commit(t.Context()))
			require.NoError(t, w.Close())
			require.NoError(t, d.Delete(t.Context(), copied))
			require.NoError(t, d.Delete(t.Context(), upload(1, "")))
		},
		"canceled": func(t *testing.T, d storagedriver.StorageDriver, w storagedriver.FileWriter) {
			require.NoError(t, w.Cancel(t.Context()))
			require.NoError(t, w.Close())
			require.Equal(t, missing(copied), d.Delete(t.Context(), copied))
			require.NoError(t, d.Delete(t.Context(), upload(1, "")))
		},
		"purged after a crash": func(t *testing.T, d storagedriver.StorageDriver, w storagedriver.FileWriter) {
			require.NoError(t, w.Commit(t.Context()))
			deleted, errs := storage.PurgeUploads(t.Context(), d, time.Now().Add(time.Hour), true)
			require.Empty(t, errs)
			require.Len(t, deleted, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := open(t, ellipticstest.Start(t), smallChunks)
			end(t, d, copyUpload(t, d, content))
			require.Empty(t, listOf(t, d, uploadsOfHello))
		})
	}
}

// A request's copy shares the upload's chunks only if it has exactly the bytes of the upload.
func TestOnlyAnEqualCopyIsShared(t *testing.T) {
	t.Parallel()
	content := random(1, 200_000)
	flipped := slices.Clone(content)
	flipped[150_000] ^= 1
	for name, copied := range map[string][]byte{
		"equal": content, "changed": flipped, "shorter": content[:199_999], "longer": append(slices.Clone(content), 0),
	} {
		t.Run(name, func(t *testing.T) {
			groups := kvtest.NewMem(1)
			d, ctx := commitUpload(t, groups, content)
			chunks := len(groups.Keys(1, "chunk:"))
			copyAs(ctx, t, d, copied)
			require.NoError(t, d.Move(ctx, upload(1, copyName), "/blob"))
			require.Equal(t, copied, get(t, d, "/blob"))
			require.Equal(t, name == "equal", len(groups.Keys(1, "chunk:")) == chunks)
		})
	}
}

func TestSharedCopyOfAChangedUploadIsNotPublished(t *testing.T) {
	t.Parallel()
	content := random(1, 200_000)
	d, ctx := commitUpload(t, kvtest.NewMem(1), content)
	copyAs(ctx, t, d, content)
	other := writer(t, d, upload(1, "data"), true)
	write(t, other, []byte("more"))
	require.NoError(t, other.Commit(t.Context()))
	require.ErrorContains(t, d.Move(ctx, upload(1, copyName), "/blob"), "another request has changed the upload")
}

func TestDeletingASharedCopyKeepsItsUpload(t *testing.T) {
	t.Parallel()
	content := random(1, 200_000)
	d, ctx := commitUpload(t, kvtest.NewMem(1), content)
	copyAs(ctx, t, d, content)
	require.NoError(t, d.Delete(ctx, upload(1, copyName)))
	require.Equal(t, missing(upload(1, copyName)), d.Move(ctx, upload(1, copyName), "/blob"))
	require.Equal(t, content, get(t, d, upload(1, "data")))
}

// commitUpload returns a new driver, and the context of the request that has committed upload 1.
func commitUpload(t *testing.T, groups *kvtest.Mem, content []byte) (*driver.Driver, context.Context) {
	d, ctx := openOn(t, groups, driver.Serve), identified{t.Context(), "put"}
	begin(t, d, 1)
	w, err := d.Writer(ctx, upload(1, "data"), true)
	require.NoError(t, err)
	write(t, w, content)
	require.NoError(t, w.Commit(ctx))
	require.NoError(t, w.Close())
	return d, ctx
}

// copyAs reads upload 1 back, while it writes the given content as the verified copy.
func copyAs(ctx context.Context, t *testing.T, d *driver.Driver, content []byte) {
	source, err := d.Reader(ctx, upload(1, "data"), 0)
	require.NoError(t, err)
	defer source.Close()
	w, err := d.Writer(ctx, upload(1, copyName), false)
	require.NoError(t, err)
	for part := range slices.Chunk(content, 30_000) {
		_, err := io.Copy(io.Discard, io.LimitReader(source, 30_000))
		require.NoError(t, err)
		write(t, w, part)
	}
	require.EqualValues(t, len(content), w.Size())
	require.NoError(t, w.Commit(ctx))
	require.NoError(t, w.Close())
}

func TestOtherNamesInAnUploadAreErrors(t *testing.T) {
	t.Parallel()
	d := open(t, ellipticstest.Start(t), nil)
	begin(t, d, 1)
	for _, name := range []string{"verified-", "verified-x", copyName + "/data", copyName + "0", "copy"} {
		invalid := storagedriver.InvalidPathError{Path: upload(1, name), DriverName: d.Name()}
		_, err := d.Writer(t.Context(), invalid.Path, false)
		require.Equal(t, invalid, err)
		require.Equal(t, invalid, d.Move(t.Context(), invalid.Path, "/blob"))
		require.Equal(t, invalid, d.Delete(t.Context(), invalid.Path))
	}
}
