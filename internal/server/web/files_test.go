package web

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// layered pushes an image with uncompressed layers, whose diff_ids are therefore their digests.
func (s *site) layered(repository, tag string, commands []string, layers ...[]byte) v1.Descriptor {
	config := v1.Image{Platform: amd64}
	m := registrytest.ManifestOf(v1.Descriptor{})
	for i, layer := range layers {
		m.Layers = append(m.Layers, s.blob(repository, layer, v1.MediaTypeImageLayer))
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromBytes(layer))
		if commands != nil {
			config.History = append(config.History, v1.History{CreatedBy: commands[i]})
		}
	}
	content, err := json.Marshal(config)
	require.NoError(s.t, err)
	m.Config = s.blob(repository, content, v1.MediaTypeImageConfig)
	return s.put(repository, m, "ci", tag)
}

func pathsOf(files []File) (list []string) {
	for _, f := range files {
		list = append(list, fmt.Sprint(f.Path, " ", f.Bytes, " ", f.Layer))
	}
	return list
}

func TestFiles(t *testing.T) {
	s := newSite(t)
	base := registrytest.Tar("usr/bin/sh", "shell", "usr.txt", "1", "tmp/cache", "0123456789", "etc/motd", "old")
	s.layered("app", "1", nil, base)
	s.layered("app", "2", nil, base, registrytest.Tar("tmp/.wh.cache", "", "etc/motd", "newer!!", "usr/lib/big", "s3cr3t content"))
	var v FilesPage
	s.view("/ui/files/app:2", &v)
	require.Equal(t, []string{"/usr 19 0", "/etc 7 0", "/usr.txt 1 0", "/tmp 0 0"}, pathsOf(v.Entries))
	require.Equal(t, []string{"/usr/lib/big 14 1", "/etc/motd 7 1", "/usr/bin/sh 5 0", "/usr.txt 1 0"}, pathsOf(v.Largest))
	require.Equal(t, []HiddenFile{{"/tmp/cache", 10, 0, 1, false}, {"/etc/motd", 3, 0, 1, true}}, v.Hidden)
	require.EqualValues(t, []int64{27, 13}, []int64{v.Bytes, v.HiddenBytes})
	s.view("/ui/files/app:2?path=/usr/", &v)
	require.Equal(t, []string{"/usr/lib 14 1", "/usr/bin 5 0"}, pathsOf(v.Entries))
	require.Empty(t, v.Hidden)
	s.expect(http.StatusNotFound, "/ui/files/app:2?path=/missing")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/files/app:2"), "s3cr3t")
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:2"), `href="/ui/files/app:2"`)

	var c FileComparison
	s.view("/ui/compare/files?from=app:1&to=app:2", &c)
	var changes []string
	for _, change := range c.Changes {
		changes = append(changes, fmt.Sprint(change.Path, " ", change.Growth, change.Aspects))
	}
	require.Equal(t, []string{"/usr/lib/big 14 []", "/tmp/cache -10 []", "/etc/motd 4 [content]", "/usr/lib 0 []"}, changes)
	require.Equal(t, []DirectoryChange{{"/tmp", -10, 10}, {"/usr", 14, 0}, {"/etc", 4, 3}}, c.Directories)
	require.Equal(t, []int{2, 1, 1, 8}, []int{c.Added, c.Removed, c.Changed, int(c.Growth)})
	require.Contains(t, s.expect(http.StatusOK, "/ui/compare/files?from=app:1&to=app:2&path=/tmp"), "−10 B")
	require.Contains(t, s.expect(http.StatusOK, "/ui/compare?from=app:1&to=app:2"), `href="/ui/compare/files?from=app%3a1&to=app%3a2"`)

	var image Image
	s.view("/ui/image/app:2", &image)
	require.Zero(t, image.Pulled)
}

func TestFilesHavePagesAndStayText(t *testing.T) {
	s := newSite(t)
	const directory = "<script>\x1b\n\xff\"\\\u202e"
	var files []string
	for i := range pageSize + 1 {
		files = append(files, fmt.Sprint(directory, "/", i), strings.Repeat("x", i))
	}
	s.layered("app", "1", nil, registrytest.Tar(files...))
	s.layered("app", "empty", nil)
	var root, first, second FilesPage
	s.view("/ui/files/app:1", &root)
	require.Equal(t, `/<script>\x1b\n\xff\"\\\u202e`, root.Entries[0].Path)
	s.view("/ui/files/app:1?path="+url.QueryEscape(root.Entries[0].Path), &first)
	require.Len(t, first.Entries, pageSize)
	require.Len(t, first.Largest, maxLargest)
	s.view("/ui/files/app:1"+first.Next, &second)
	require.Equal(t, []string{root.Entries[0].Path + "/0 0 0"}, pathsOf(second.Entries))
	var c FileComparison
	s.view("/ui/compare/files?from=app:empty&to=app:1", &c)
	for _, page := range []string{"/ui/files/app:1", "/ui/files/app:1" + first.Next, "/ui/compare/files" + c.Next} {
		require.NotContains(t, s.expect(http.StatusOK, page), "<script>")
	}
	s.expect(http.StatusBadRequest, `/ui/files/app:1?path=%5Cq`)
}

// putIncomplete stores a manifest in the repository "app" although its layers may be missing.
func (s *site) putIncomplete(tag string, m v1.Manifest) {
	content, err := json.Marshal(m)
	require.NoError(s.t, err)
	_, err = s.images.PutManifest(s.t.Context(), "app", images.PutManifest{Content: content, Tags: []string{tag}, Origin: "docker.io"})
	require.NoError(s.t, err)
}

// A manifest can name a layer that its repository lacks. The cached listing must not reveal it.
func TestFilesRevealOnlyWhatTheViewerMayPull(t *testing.T) {
	s := newSite(t)
	layer := registrytest.Tar("s3cr3t-name", "")
	s.layered("private", "1", nil, layer)
	s.layered("app", "1", nil, registrytest.Tar("public", ""))
	require.Contains(t, s.expect(http.StatusOK, "/ui/files/private:1", "Accept", "application/json"), "s3cr3t-name")
	s.putIncomplete("stolen", s.manifestWith("{}", imagestest.Describe(layer, v1.MediaTypeImageLayer)))

	s.people.viewer = access.Viewer{Name: "bob", Users: true, May: func(_, repository string) bool { return repository == "app" }}
	for page, status := range map[string]int{
		"/ui/files/private:1": 404, "/ui/compare/files?from=private:1&to=app:1": 404, "/ui/compare/files?from=app:1&to=private:1": 404, "/ui/derived/private:1": 404,
		"/ui/files/app:stolen": 409, "/ui/compare/files?from=app:1&to=app:stolen": 409, "/ui/files/app:1": 200,
	} {
		require.NotContains(t, s.expect(status, page), "s3cr3t")
		require.NotContains(t, s.expect(status, page, "Accept", "application/json"), "s3cr3t")
	}
	s.people.viewer.Name = ""
	require.Contains(t, s.expect(http.StatusUnauthorized, "/ui/files/app:1"), "Sign in to see the files")
	s.expect(http.StatusUnauthorized, "/ui/compare/files?from=app:1&to=app:1", "Accept", "application/json")
}

func TestUnlistedFilesAreExplained(t *testing.T) {
	s := newSite(t)
	good := s.blob("app", registrytest.Tar("readable", ""), v1.MediaTypeImageLayer)
	foreign := v1.Descriptor{MediaType: "application/vnd.oci.image.layer.nondistributable.v1.tar", Digest: digest.FromString("foreign"), Size: 1}
	for reason, layer := range map[string]v1.Descriptor{
		"is encrypted": s.blob("app", []byte("cipher"), v1.MediaTypeImageLayerGzip+"+encrypted"),
		"is damaged":   s.blob("app", []byte("\x1f\x8b\x08 and nonsense"), v1.MediaTypeImageLayerGzip),
		"is foreign":   foreign,
		"is an EROFS":  s.blob("app", make([]byte, 2048), "application/vnd.erofs.layer.v1"),
		"is missing":   imagestest.Describe([]byte("missing"), v1.MediaTypeImageLayer),
	} {
		s.putIncomplete("1", s.manifestWith("{}", good, layer))
		// JSON comes first, because a browser waits only briefly for the layers.
		for _, accept := range []string{"application/json", "text/html"} {
			body := s.expect(http.StatusConflict, "/ui/files/app:1", "Accept", accept)
			require.Contains(t, body, reason)
			require.NotContains(t, body, "readable")
		}
	}
	s.chart("chart", "1.0.0", nil)
	require.Contains(t, s.expect(http.StatusConflict, "/ui/files/chart:1.0.0"), "not a container image")
}

// A cache stores an index with only the platforms that were pulled.
func TestFilesNameAnAbsentPlatform(t *testing.T) {
	s := newSite(t)
	index := registrytest.Index(registrytest.ImageFor("amd64", registrytest.Layer("a")))
	_, err := s.images.PutManifest(t.Context(), "app", images.PutManifest{Content: index.Content, Tags: []string{"1"}, Origin: "docker.io"})
	require.NoError(t, err)
	for _, accept := range []string{"application/json", "text/html"} {
		require.Contains(t, s.expect(http.StatusConflict, "/ui/files/app:1", "Accept", accept), "for linux/amd64 is not stored here. Choose another platform")
	}
}

// lostBlobs finds every layer, but not its content, as if the bucket had lost the object.
type lostBlobs struct{ Images }

type lostContent struct{ images.BlobReader }

func (lostContent) Read([]byte) (int, error) { return 0, images.ErrBlobUnknown }

func (l lostBlobs) Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	blob, err := l.Images.Blob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	return images.NewBlob(d, blob.Size, func(ctx context.Context, r images.RangeRequest) images.BlobReader {
		return lostContent{blob.Open(ctx, r)}
	}), nil
}

func TestFilesExplainALossThatTheReadFinds(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Images = lostBlobs{o.Images} })
	s.layered("app", "1", nil, registrytest.Tar("lost", ""))
	require.Contains(t, s.expect(http.StatusConflict, "/ui/files/app:1", "Accept", "application/json"), "Push the image again")
}

// heldBlobs delays the reads of one layer until release is closed.
type heldBlobs struct {
	Images
	layer   digest.Digest
	release chan struct{}
}

func (h *heldBlobs) Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	blob, err := h.Images.Blob(ctx, repository, d)
	if d != h.layer {
		return blob, err
	}
	return images.NewBlob(d, blob.Size, func(ctx context.Context, _ images.RangeRequest) images.BlobReader {
		<-h.release
		return blob.Reader(ctx, 0, -1)
	}), err
}

func TestFilesPageShowsTheProgress(t *testing.T) {
	t.Parallel()
	layer := registrytest.Tar("slow", "")
	storage := &heldBlobs{layer: digest.FromBytes(layer), release: make(chan struct{})}
	s := newSite(t, func(o *Options) { storage.Images, o.Images = o.Images, storage })
	s.layered("app", "1", nil, layer)
	w := registrytest.Record(s.handler, http.MethodGet, "/ui/files/app:1", nil, "Accept", "text/html")
	close(storage.release)
	require.Contains(t, w.Body.String(), `<progress max="1536" value="0"`)
	require.Equal(t, "1", w.Header().Get("Refresh"))
	require.Contains(t, s.expect(http.StatusOK, "/ui/files/app:1", "Accept", "application/json"), "/slow")
}
