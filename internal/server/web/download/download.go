// Package download sends one platform of an image as a tar file for "docker load" and "podman
// load".
//
// A download is the caller's own pull. The package has no access to the store: it reads every
// manifest and blob with a request to the registry API within the process. Permissions, pull rules,
// pull counts, webhooks, and the scheduling of bulk work therefore apply as they do to any client.
package download

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// maxManifest limits the manifest that a download keeps in memory, in bytes.
const maxManifest = 1 << 20

// ErrNoPlatform refuses the download of a platform that the image lacks.
var ErrNoPlatform = route.NotFound("The image does not have this platform. Its page lists the platforms.")

// Downloader prepares downloads. It is safe for concurrent use.
type Downloader struct {
	API          http.Handler  // serves /v2/, behind the same checks as for clients
	Prefix       string        // the path before /v2/, such as "/registry/", or ""
	StallTimeout time.Duration // as in api.Options
	Logger       *slog.Logger
}

// Request describes one download.
type Request struct {
	Image images.ImageRef // a valid repository, and either a valid tag or a valid digest
	// Platform selects an image of an index by name or digest. The default is that of the pages.
	Platform string
	Host     string        // the registry's part of the image's name
	Shown    digest.Digest // if not empty, the digest that the tag must have
	Identity access.Identity
}

// Prepare pulls the manifests, and checks that the blobs exist, so that a refusal precedes the
// first byte. It returns the handler that sends the file. A refusal is a *route.Problem.
func (d *Downloader) Prepare(ctx context.Context, caller *http.Request, request Request) (http.Handler, error) {
	c := client{Downloader: d, caller: caller, identity: request.Identity, repository: request.Image.Repository}
	m, platform, err := c.pullImage(ctx, request)
	if err != nil {
		return nil, err
	}
	doc, err := Check(m)
	if err != nil {
		return nil, err
	}
	var name string
	if request.Image.Tag != "" {
		name = request.Host + "/" + request.Image.Repository + ":" + request.Image.Tag
	}
	a, err := newArchive(name, m, doc)
	if err != nil {
		return nil, err
	}
	for _, blob := range a.blobs {
		if err := c.checkBlob(ctx, blob); err != nil {
			return nil, err
		}
	}
	if x := observe.ExchangeOf(caller); x != nil {
		x.Digest = string(m.Digest)
	}
	return &file{client: c, archive: a, name: FileName(request.Image, platform)}, nil
}

// ErrMoved refuses a download whose tag no longer has the digest in Request.Shown.
var ErrMoved = route.NewProblem(http.StatusConflict, "Nothing was downloaded, because the tag has moved to another image. Check that image, and then try again.")

// pullImage pulls the requested manifest and, if that is an index, the manifest of one platform.
func (c client) pullImage(ctx context.Context, request Request) (m *images.Manifest, platform string, err error) {
	reference := request.Image.Tag
	if reference == "" {
		reference = string(request.Image.Digest)
	}
	m, err = c.pullManifest(ctx, reference)
	if err != nil {
		return nil, "", err
	}
	if request.Shown != "" && request.Shown != m.Digest {
		return nil, "", ErrMoved
	}
	if !db.IsIndex(m.MediaType) {
		return m, "", nil
	}
	platforms := inspect.PlatformsOf(m.Document().Manifests)
	at, isWanted := inspect.SelectPlatform(platforms, request.Platform)
	if len(platforms) == 0 || !isWanted {
		return nil, "", ErrNoPlatform
	}
	m, err = c.pullManifest(ctx, string(platforms[at].Digest))
	return m, platforms[at].Name, err
}

// Check parses the manifest of one platform. It returns a *route.Problem if container engines could
// not load it from a file.
func Check(m *images.Manifest) (*db.Document, error) {
	if len(m.Content) > maxManifest {
		return nil, Refuse("Its manifest is larger than 1 MiB.")
	}
	doc := m.Document()
	isForeign := func(d v1.Descriptor) bool { return db.IsNonDistributable(d.MediaType) }
	hasOtherDigest := func(d v1.Descriptor) bool { return !isSHA256(d.Digest) }
	switch {
	case doc.IsIndex(), doc.Config == nil, label.Of(doc) != label.Image:
		return nil, Refuse("It is not a container image.")
	case slices.ContainsFunc(doc.Layers, isForeign):
		return nil, Refuse("It has foreign layers.")
	case !isSHA256(m.Digest), slices.ContainsFunc(doc.Blobs(), hasOtherDigest):
		return nil, Refuse("It has digests other than SHA-256.")
	}
	return doc, nil
}

func isSHA256(d digest.Digest) bool { return d.Validate() == nil && d.Algorithm() == digest.SHA256 }

// Refuse returns the error for content that has no download. The reason is a sentence.
func Refuse(reason string) error {
	return route.NewProblem(http.StatusConflict, "This cannot be downloaded as a file. "+reason+" Use the pull command on its page.")
}

var unsafeInFileName = regexp.MustCompile(`[^A-Za-z0-9._-]`)

// FileName returns a name such as app_1.0_linux_arm64.tar, which needs no quoting in a shell or a
// header. The platform may be "".
func FileName(image images.ImageRef, platform string) string {
	parts := []string{path.Base(image.Repository), image.Tag}
	if image.Tag == "" {
		parts[1] = display.Short(image.Digest)
	}
	if platform != "" {
		parts = append(parts, platform)
	}
	return fmt.Sprintf("%.200s.tar", unsafeInFileName.ReplaceAllString(strings.Join(parts, "_"), "_"))
}

// file is a prepared download.
type file struct {
	client
	archive *archive
	name    string
}

// ServeHTTP sends the file. After a failure it breaks the connection, because the status has been
// sent.
func (f *file) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/x-tar")
	w.Header().Set("Content-Disposition", `attachment; filename="`+f.name+`"`)
	w.Header().Set("Content-Length", fmt.Sprint(f.archive.size()))
	if r.Method == http.MethodHead {
		return
	}
	err := api.Stream(w, r, f.StallTimeout, func(out io.Writer) error {
		return f.archive.write(out, func(to io.Writer, blob v1.Descriptor) error { return f.copyBlob(r.Context(), to, blob) })
	})
	if err != nil && r.Context().Err() == nil { // Otherwise, the client is gone or has stalled.
		f.Logger.Warn("a download of an image has failed", "path", r.URL.Path, "error", err)
		panic(http.ErrAbortHandler)
	}
}
