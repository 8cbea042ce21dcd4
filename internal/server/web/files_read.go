package web

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/listings"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// A browser waits briefly for the layers, and then shows the progress. A script cannot.
const (
	browserLayerWait = time.Second
	scriptLayerWait  = 5 * time.Minute
)

// Reading tells why an HTML page has no files to show. A JSON client gets an error instead.
type Reading struct {
	Progress *listings.Progress `json:"-"`
	Problem  *route.Problem     `json:"-"`
}

// IsDone reports whether the files were read.
func (v *Reading) IsDone() bool { return v.Progress == nil && v.Problem == nil }

// showFiles passes the file systems of the targets to fill, and returns the page. If the files are
// not available, it stores the reason in reading, which must be a part of the page's view.
func (h *Handler) showFiles(r *route.Request, p *route.Page, reading *Reading, targets []*inspect.Target, fill func(*listings.Merged) error) (*route.Page, error) {
	wait := browserLayerWait
	if r.WantsJSON() {
		wait = scriptLayerWait
		r.ExtendTimeout(wait + route.Timeout)
	}
	err := h.readFiles(r, wait, targets, fill)
	progress, isUnfinished := errors.AsType[*listings.Progress](err)
	switch {
	case err == nil:
	case isUnfinished && r.WantsJSON():
		return nil, route.NewProblem(http.StatusServiceUnavailable, "The layers are still being read, or are queued. Repeat the request at once to keep the progress.")
	case isUnfinished:
		reading.Progress = progress
		r.Writer.Header().Set("Refresh", "1")
	case r.WantsJSON():
		return nil, explainUnlisted(err)
	default:
		reading.Problem = r.Explain(explainUnlisted(err))
		p.Status = reading.Problem.Status
	}
	return p, nil
}

func (h *Handler) readFiles(r *route.Request, wait time.Duration, targets []*inspect.Target, use func(*listings.Merged) error) (err error) {
	if r.Viewer.IsVisitor() {
		return route.NewProblem(http.StatusUnauthorized, "Sign in to see the files of an image.")
	}
	layers := make([][]*images.Blob, len(targets))
	for i, t := range targets {
		if layers[i], err = h.layerBlobs(r, t); err != nil {
			return err
		}
	}
	return h.listings.Use(r.Context(), wait, layers, use)
}

// layerBlobs looks up each layer in the image's own repository. A manifest can name any digest, so
// only this lookup proves that the viewer may see a listing.
func (h *Handler) layerBlobs(r *route.Request, t *inspect.Target) (blobs []*images.Blob, _ error) {
	switch {
	case t.Child == nil && len(t.Platforms) > 0:
		return nil, unlisted("the image of %s for %s is not stored here. Choose another platform", t.Reference(), inspect.SelectedName(t.Platforms))
	case !t.ImageWasRead():
		return nil, unlisted("the manifest of %s for this platform is not stored, or cannot be read", t.Reference())
	case !t.Image.HasFiles():
		return nil, unlisted("%s is not a container image", t.Reference())
	case len(t.Image.Layers) > maxRows:
		return nil, unlisted("%s has more than %s", t.Reference(), many(maxRows, "layer"))
	}
	for _, l := range t.Image.Layers {
		if strings.HasSuffix(l.MediaType, "+encrypted") {
			return nil, unlisted("the layer %s is encrypted", display.Short(l.Digest))
		}
		if scans.IsEROFS(l) {
			return nil, unlisted("the layer %s is an EROFS file system, which the registry cannot read", display.Short(l.Digest))
		}
		blob, err := h.opt.Images.Blob(r.Context(), t.Repository, l.Digest)
		if errors.Is(err, images.ErrBlobUnknown) {
			return nil, h.explainMissingLayer(t.Repository, l)
		}
		if err != nil {
			return nil, err
		}
		blobs = append(blobs, blob)
	}
	return blobs, nil
}

func (h *Handler) explainMissingLayer(repository string, l v1.Descriptor) error {
	name := display.Short(l.Digest)
	switch {
	case db.IsNonDistributable(l.MediaType), len(l.URLs) > 0:
		return unlisted("the layer %s is foreign, which means that clients download it from another server", name)
	case isCached(h.opt.Mirror.Cache, repository):
		return unlisted("the layer %s is not in the cache. Pull the image on a machine that lacks its layers", name)
	}
	return unlisted("the layer %s is missing from %s, or is damaged. Push the image again", name, repository)
}

func unlisted(reason string, args ...any) error {
	return route.NewProblem(http.StatusConflict, "The files cannot be listed, because "+fmt.Sprintf(reason, args...)+".")
}

// explainUnlisted converts the errors of package listings, and returns others unchanged.
func explainUnlisted(err error) error {
	refusal, isRefusal := errors.AsType[rootfs.Refusal](err)
	layer, isLayer := errors.AsType[*listings.LayerError](err)
	switch {
	case isRefusal && isLayer:
		return unlisted("the layer %s was refused: %s", display.Short(layer.Digest), refusal)
	case isRefusal:
		return unlisted("the image was refused: %s", refusal)
	case isLayer && errors.Is(err, images.ErrBlobUnknown):
		return unlisted("the layer %s is lost or damaged. Push the image again", display.Short(layer.Digest))
	case errors.Is(err, images.ErrBucketUnavailable):
		return route.NewProblem(http.StatusServiceUnavailable, "A layer is only in the bucket, which is unavailable. Try again later.")
	}
	return err
}

// noteDepartures warns that the files of an image may differ from those in its containers.
func noteDepartures(notices *display.Notices, reference string, fs *rootfs.FS) {
	for _, d := range fs.Departures {
		notices.Add("A container of %s may have other files than those listed. At %.200s, layer %d has %s.", reference, escapePath(d.Path), d.Layer+1, d.Form)
	}
}

// escapePath makes any file name printable, with the escapes of a Go string.
func escapePath(name string) string {
	quoted := strconv.Quote(name)
	return quoted[1 : len(quoted)-1]
}
