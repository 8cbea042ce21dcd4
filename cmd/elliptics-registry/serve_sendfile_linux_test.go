package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/disktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The tests in this file are not parallel, because sendfile.BytesSent counts for the whole process.

// hotLayer is a running registry with the image app:hot, whose layer the kernel sends.
type hotLayer struct {
	*clitest.Site
	pusher  *clitest.Pusher
	data    string // the data directory
	content []byte
	image   registrytest.Manifest
	path    string // of the layer's URL
}

// serveHotLayer starts the site with its data directory on the given disk.
func serveHotLayer(site *clitest.Site, disk string, size int) *hotLayer {
	t := site.T
	dir, err := os.Open(disk)
	require.NoError(t, err)
	defer dir.Close()
	if !sendfile.Supports(dir.Fd()) {
		t.Skip("the test needs Linux 6.5, and a temporary directory on ext4 or XFS")
	}
	h := &hotLayer{Site: site, data: filepath.Join(disk, "data"), content: imagestest.Random(size, 1)}
	h.Configure(filepath.Join(site.Dir, "data"), h.data)
	h.pusher = h.Serve()
	h.image = h.API().Push("app", registrytest.Image(h.content), "hot")
	h.path = "/v2/app/blobs/" + string(registrytest.Layer(h.content).Digest)
	h.awaitSendfile()
	return h
}

// awaitSendfile pulls until the kernel has sent the entire layer. An unrelated read from a disk can
// spoil any single pull.
func (h *hotLayer) awaitSendfile() {
	clitest.Await(h.T, "a pull with sendfile", func() bool {
		before := sendfile.BytesSent()
		got, err := h.API().Try("GET", h.path, nil)
		require.NoError(h.T, err)
		require.True(h.T, bytes.Equal(h.content, got.Content), "the layer differs")
		return sendfile.BytesSent()-before >= int64(len(h.content))
	})
}

// requireNoWrongByte pulls the layer, which may fail.
func (h *hotLayer) requireNoWrongByte() (isComplete bool) {
	got, err := h.API().Try("GET", h.path, nil)
	require.NotNil(h.T, got.Response, err)
	if got.StatusCode != http.StatusOK {
		return false
	}
	require.True(h.T, bytes.HasPrefix(h.content, got.Content), "wrong bytes were served")
	return err == nil
}

// locate returns the data file that has a byte of the layer, and the byte's position in it.
func (h *hotLayer) locate(offset int) (segment string, position int64) {
	segments, err := filepath.Glob(filepath.Join(h.data, "group-1", "*.seg"))
	require.NoError(h.T, err)
	for _, segment := range segments {
		if i := strings.Index(filetest.Read(h.T, segment), string(h.content[offset:][:32])); i >= 0 {
			return segment, int64(i)
		}
	}
	require.FailNow(h.T, "no data file has the layer")
	return "", 0
}

// ownDescriptor returns the registry's descriptor of a file.
func ownDescriptor(t *testing.T, file string) int {
	links, err := filepath.Glob("/proc/self/fd/*")
	require.NoError(t, err)
	for _, link := range links {
		if target, _ := os.Readlink(link); target == file {
			fd, err := strconv.Atoi(filepath.Base(link))
			require.NoError(t, err)
			return fd
		}
	}
	require.FailNow(t, "the registry has not opened "+file)
	return -1
}

func TestDamageAfterSendfileIsNotServed(t *testing.T) {
	longtest.Skip(t)
	const size, damageAt = 2 << 20, 3 << 19
	// scene is a layer whose verification is fresh, and the place in its file that a case damages.
	type scene struct {
		*hotLayer
		disk    *disktest.Disk
		segment string
		at      int64
	}
	open := func(t *testing.T, s scene) *os.File {
		file, err := os.OpenFile(s.segment, os.O_RDWR, 0)
		require.NoError(t, err)
		t.Cleanup(func() { _ = file.Close() })
		return file
	}
	write := func(t *testing.T, s scene, file *os.File) {
		_, err := file.WriteAt([]byte("damage"), s.at)
		require.NoError(t, errors.Join(err, file.Close()))
	}
	// evict is like memory pressure, which does not open the file.
	evict := func(t *testing.T, s scene) (fd int) {
		s.disk.Decay(s.content[damageAt:][:32])
		fd = ownDescriptor(t, s.segment)
		s.awaitSendfile()
		require.NoError(t, unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED))
		return fd
	}
	for name, damage := range map[string]func(*testing.T, scene){
		"a write": func(t *testing.T, s scene) { write(t, s, open(t, s)) },
		"a write through a descriptor that was open": func(t *testing.T, s scene) {
			file := open(t, s)
			require.True(t, s.requireNoWrongByte())
			write(t, s, file)
		},
		"a write through a mapping that was open": func(t *testing.T, s scene) {
			file := open(t, s)
			mapped, err := unix.Mmap(int(file.Fd()), 0, int(s.at)+1, unix.PROT_WRITE, unix.MAP_SHARED)
			require.NoError(t, errors.Join(err, file.Close()))
			require.True(t, s.requireNoWrongByte())
			mapped[s.at] ^= 1
			require.NoError(t, unix.Munmap(mapped))
		},
		"a bad disk": func(t *testing.T, s scene) { evict(t, s) },
		"a bad disk that the registry reads": func(t *testing.T, s scene) {
			_, err := unix.Pread(evict(t, s), make([]byte, 2*size), 0)
			require.NoError(t, err)
		},
		"a bad disk that another program reads": func(t *testing.T, s scene) {
			evict(t, s)
			require.NoError(t, exec.Command("cksum", s.segment).Run())
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := scene{disk: disktest.New(t)}
			s.hotLayer = serveHotLayer(clitest.NewSite(t, ""), s.disk.Dir, size)
			s.segment, s.at = s.locate(damageAt)
			s.awaitSendfile()
			damage(t, s)
			if s.requireNoWrongByte() {
				require.Contains(t, name, "disk", "the damage is not in the layer")
				t.Skip("the kernel has kept a busy page")
			}
		})
	}
}

func TestSendfileServesRangesOnOneConnection(t *testing.T) {
	longtest.Skip(t)
	const size = 9<<20 + 123
	h := serveHotLayer(clitest.NewSite(t, ""), t.TempDir(), size)
	client := &http.Client{Transport: new(http.Transport)}
	defer client.CloseIdleConnections()
	connections := 0
	trace := &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		if !c.Reused {
			connections++
		}
	}}
	for _, span := range [][2]int{{0, size}, {1, 1 << 20}, {4<<20 - 1, 5 << 20}, {70_000, 4<<20 + 1}, {size - 200_000, size}, {5, 6}} {
		request, err := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace), http.MethodGet, h.Base+h.path, nil)
		require.NoError(t, err)
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", span[0], span[1]-1))
		response, err := client.Do(request)
		require.NoError(t, err)
		got, err := io.ReadAll(response.Body)
		require.NoError(t, errors.Join(err, response.Body.Close()))
		require.Equal(t, http.StatusPartialContent, response.StatusCode)
		require.True(t, bytes.Equal(h.content[span[0]:span[1]], got), span)
	}
	require.Equal(t, 1, connections)
}

// The layer is larger than the sockets' buffers, so the registry is in the middle of it.
func TestDownloadWithSendfileOutlastsItsDataFile(t *testing.T) {
	longtest.Skip(t)
	const size = 12 << 20
	for name, c := range map[string]struct {
		change func(*hotLayer)
		mayEnd bool
		evicts bool // This makes the data files so small that the images share none.
	}{
		"a compaction": {change: func(h *hotLayer) {
			other := h.API().Push("app", registrytest.Image(imagestest.Random(1<<20, 2)), "other")
			h.Run(0, "purge --yes app@"+string(other.Digest))
		}},
		"a purge": {change: func(h *hotLayer) { h.Run(0, "purge --yes app@"+string(h.image.Digest)) }, mayEnd: true},
		"an eviction": {evicts: true, change: func(h *hotLayer) {
			h.Run(0, "bucket sync")
			h.API().Push("app", registrytest.Image(imagestest.Random(16<<20, 2)), "filler")
			h.Run(0, "bucket sync")
			clitest.Await(h.T, "the eviction", func() bool {
				blob, err := h.pusher.Store.Blob(h.T.Context(), "app", registrytest.Layer(h.content).Digest)
				return err == nil && blob.Evicted()
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			site := clitest.NewSite(t, "")
			if c.evicts {
				site = clitest.NewBucketSite(t, s3test.NewServer(t))
				site.Configure("bucket: {", "bucket: {local: 16MiB, ")
			}
			h := serveHotLayer(site, t.TempDir(), size)
			segment, _ := h.locate(size - 1<<20)
			h.awaitSendfile()
			client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
			response, err := client.Get(h.Base + h.path)
			require.NoError(t, err)
			defer response.Body.Close()

			c.change(h)
			h.Run(0, "garbage-collect --now")
			require.NoFileExists(t, segment)

			got, err := io.ReadAll(response.Body)
			require.True(t, bytes.HasPrefix(h.content, got), "wrong bytes were served")
			if !c.mayEnd {
				require.NoError(t, err)
			}
		})
	}
}
