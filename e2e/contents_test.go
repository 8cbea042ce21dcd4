//go:build e2e

package e2e

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// listedFiles describes each path below a directory, as the page Files lists it.
func listedFiles(t *testing.T, p *process, image, directory string, all map[string]string) {
	t.Helper()
	response := registrytest.New(t, "").Expect(http.StatusOK, http.MethodGet, p.url("/ui/files/"+image+"?n=500&path="+url.QueryEscape(directory)), nil)
	page := registrytest.Decode[struct {
		Entries []struct {
			Path, Type, Mode, Owner, Link string
			Bytes                         int64
		}
	}](t, response.Content)
	for _, e := range page.Entries {
		if e.Type == "directory" {
			listedFiles(t, p, image, e.Path, all)
			e.Bytes = 0
		}
		all[e.Path] = fmt.Sprintln(e.Type, e.Mode, e.Owner, e.Link, e.Bytes)
	}
}

// exportedFiles is like listedFiles, for the archive of "crane export".
func exportedFiles(t *testing.T, image string) map[string]string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "export.tar")
	must(t, nil, "crane", "export", image, file)
	all := make(map[string]string)
	archive := tar.NewReader(strings.NewReader(filetest.Read(t, file)))
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return all
		}
		require.NoError(t, err)
		if h.Typeflag == tar.TypeLink {
			h.Linkname = ""
		}
		kind := map[byte]string{tar.TypeReg: "file", tar.TypeLink: "file", tar.TypeDir: "directory", tar.TypeSymlink: "symlink", tar.TypeFifo: "fifo"}[h.Typeflag]
		all[path.Clean("/"+h.Name)] = fmt.Sprintln(kind, fmt.Sprintf("%04o", h.Mode&0o7777), fmt.Sprintf("%d:%d", h.Uid, h.Gid), h.Linkname, h.Size)
	}
}

func TestFilesEqualCraneExport(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, nil, "cp", program(t, "busybox"), dir)
	filetest.Write(t, filepath.Join(dir, "Containerfile"), `FROM scratch
COPY busybox /bin/sh
RUN mkdir -p /app/old/deep /cache /data && echo 1 >/app/old/deep/a && echo 22 >/cache/b && echo 333 >/data/c && echo 4444 >/data/d
RUN rm -r /cache /app/old /data/c && mkdir /app/old && echo new >/app/old/e && echo file >/cache && ln -s d /data/link
RUN echo longer >/data/d && ln /data/d /data/hard && chown 7:8 /app/old/e && chmod 4711 /app/old/e && mkfifo /data/fifo
`)
	// Only the overlay driver writes opaque directories.
	store := append(containersStore(t), "--storage-driver", "overlay")
	must(t, nil, "buildah", append(store, "build", "--layers", "--isolation", "chroot", "-t", "app", dir)...)
	for _, compression := range []string{"gzip", "zstd"} {
		// Each compression has its own registry, because Buildah would reuse the other's layers.
		p := serve(t, "--data", t.TempDir())
		image := p.addr + "/app:1"
		must(t, nil, "buildah", append(store, "push", "--tls-verify=false", "--compression-format", compression, "app", image)...)
		require.Contains(t, must(t, nil, "crane", "manifest", image), "tar+"+compression)
		listed := make(map[string]string)
		listedFiles(t, p, "app:1", "/", listed)
		require.Equal(t, "file 4711 7:8  4\n", listed["/app/old/e"])
		exported := exportedFiles(t, image)
		delete(exported, "/")
		require.Equal(t, exported, listed)
	}
}

// zstdLayer returns a layer that repeats a list of files, whose content is zeros.
func zstdLayer(t *testing.T, repeats, files int, size int64, name func(int) string) registrytest.Blob {
	var layer bytes.Buffer
	compressor, err := zstd.NewWriter(&layer, zstd.WithEncoderLevel(zstd.SpeedFastest))
	require.NoError(t, err)
	zeros, err := os.Open("/dev/zero")
	require.NoError(t, err)
	defer zeros.Close()
	archive := tar.NewWriter(compressor)
	for i := range files {
		require.NoError(t, archive.WriteHeader(&tar.Header{Name: name(i), Size: size}))
		if size > 0 {
			_, err := io.CopyN(archive, zeros, size)
			require.NoError(t, err)
		}
	}
	require.NoError(t, errors.Join(archive.Flush(), compressor.Close()))
	return registrytest.NewBlob("application/vnd.oci.image.layer.v1.tar+zstd", bytes.Repeat(layer.Bytes(), repeats))
}

func TestHugeImagesAreRefusedInASmallContainer(t *testing.T) {
	t.Parallel()
	const limit = 512 << 20
	enter := `echo $$ > "$0" && exec "$@"`
	cmd := exec.Command("sh", "-c", enter, filepath.Join(newCgroup(t, limit), "cgroup.procs"),
		program(t, "elliptics-registry"), "serve", "--data", t.TempDir(), "--listen", "127.0.0.1:"+freePort(t))
	p, err := launch(t, registryLine, cmd)
	require.NoError(t, err)
	client := registrytest.New(t, p.url(""))
	short := func(i int) string { return fmt.Sprint("f", i) }
	for i, c := range []struct {
		status int
		text   string
		layer  registrytest.Blob
	}{
		// The largest listing that is permitted fills the cache first.
		{http.StatusOK, `"files": 499000`, zstdLayer(t, 1, 499_000, 0, func(i int) string { return fmt.Sprintf("%080d/%019d", i/1000, i) })},
		{http.StatusConflict, "unpacks to more than", zstdLayer(t, 1, 1, 2<<30, short)},
		{http.StatusConflict, "more than 500,000 entries", zstdLayer(t, 2000, 1000, 0, short)},
		{http.StatusConflict, "names take more than 64 MiB", zstdLayer(t, 200, 100, 0, func(i int) string { return fmt.Sprintf("%04000d", i) })},
		{http.StatusConflict, "more than 500,000 entries", zstdLayer(t, 1, 1000, 0, func(i int) string { return short(i) + strings.Repeat("/d", 2000) })},
	} {
		client.Push("app", registrytest.ImageFor("amd64", c.layer), fmt.Sprint(i))
		began := time.Now()
		require.Contains(t, string(client.Expect(c.status, http.MethodGet, fmt.Sprint("/ui/files/app:", i), nil).Content), c.text)
		t.Logf("%s: %v", c.text, time.Since(began))
		if c.status == http.StatusOK {
			client.Expect(http.StatusOK, http.MethodGet, "/ui/compare/files?from=app:0&to=app:0", nil)
		}
	}
	t.Logf("peak RSS: %d MiB", p.peakMemory()>>20)
	require.Less(t, p.peakMemory(), int64(limit))
}
