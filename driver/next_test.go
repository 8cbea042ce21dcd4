package driver_test

import (
	"io"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/registry/storage"
	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// These tests replay the calls of Distribution's main branch at commit e64bc6e11, which copies each
// resumed upload before it moves it.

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
