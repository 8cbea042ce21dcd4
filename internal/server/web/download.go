package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/shell"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/download"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// downloadImage sends one platform of an image as a tar file.
func (h *Handler) downloadImage(r *route.Request) (*route.Page, error) {
	var image images.ImageRef
	image.Repository, image.Tag, image.Digest = inspect.SplitReference(r.PathValue("reference"))
	hasReference := images.CheckTag(image.Tag) == nil || images.CheckDigest(image.Digest) == nil
	switch {
	case r.Viewer.Refused != "": // Other pages would show a browser the anonymous view.
		return nil, route.NewProblem(http.StatusUnauthorized, r.Viewer.Refused)
	case images.CheckRepository(image.Repository) != nil, !hasReference:
		return nil, route.NotFound("There is no such image. Write its name as REPOSITORY:TAG or REPOSITORY@DIGEST.")
	case isCached(h.opt.Mirror.Cache, image.Repository) && r.Viewer.MayPull(image.Repository):
		return nil, download.Refuse("It is in the cache, which may lack some of its layers.")
	case isCached(h.opt.Mirror.Cache, image.Repository):
		return nil, route.ErrHidden
	}
	// Only its configuration tells the platform of an image without an index. Prepare explains any
	// error.
	if platform := r.Query("platform"); platform != "" {
		if t, err := h.target(r, r.PathValue("reference"), platform); err == nil && t.LacksPlatform {
			return nil, download.ErrNoPlatform
		}
	}
	// A page's context tolerates damaged lists, which a pull must not.
	ctx, cancel := context.WithTimeout(r.Untimed, route.Timeout)
	defer cancel()
	request := download.Request{Image: image, Platform: r.Query("platform"), Host: h.host(r.Request), Identity: r.Viewer.Identity}
	request.Shown = digest.Digest(r.Query("digest"))
	file, err := h.opt.Downloader.Prepare(ctx, r.Request, request)
	if errors.Is(err, download.ErrMoved) {
		r.Origin = route.Origin{Page: imagePath(image.Repository, image.Tag, image.Digest) + "?platform=" + url.QueryEscape(request.Platform), Form: "download"}
	}
	refusal, isRefusal := errors.AsType[*route.Problem](err)
	if isRefusal && refusal.Status == http.StatusForbidden && !r.Viewer.MayPull(image.Repository) {
		return nil, route.ErrHidden
	}
	return &route.Page{Stream: file}, err
}

// downloadOffer is the download on an image's page.
type downloadOffer struct {
	Path     string // relative to the host, without the query
	Platform string // the query parameter, or ""
	File     string
	Command  string
}

// offerDownload returns the download of the image that a page shows, or nil if it has none.
func (h *Handler) offerDownload(r *route.Request, t *inspect.Target) *downloadOffer {
	m := t.Manifest
	if len(t.Platforms) > 0 {
		m = t.Child
	}
	if m == nil || isCached(h.opt.Mirror.Cache, t.Repository) {
		return nil
	}
	if _, err := download.Check(m); err != nil {
		return nil
	}
	image := images.ImageRef{Repository: t.Repository, Tag: t.Tag, Digest: t.Digest}
	name := inspect.SelectedName(t.Platforms)
	offer := &downloadOffer{Path: link(h.Base(r.Request), "download/", t.Reference()), Platform: name, File: download.FileName(image, name)}
	offer.Command = h.downloadCommand(r, offer)
	return offer
}

// downloadCommand returns a command for curl, which asks for the viewer's password or token.
func (h *Handler) downloadCommand(r *route.Request, offer *downloadOffer) string {
	address := "http://"
	if h.opt.IsEncrypted(r.Request) {
		address = "https://"
	}
	address += h.host(r.Request) + offer.Path
	if offer.Platform != "" {
		address += "?platform=" + strings.ReplaceAll(url.QueryEscape(offer.Platform), "%2F", "/")
	}
	var login string
	switch {
	case r.Viewer.ByPassword:
		login = " --user " + shell.Word(r.Viewer.Name)
	case r.Viewer.Name != "":
		login = " --user token"
	}
	return fmt.Sprintf("curl --fail%s --output %s %s", login, offer.File, shell.Word(address))
}
