package api

import (
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// routeNames are the names of routes in logs and metrics.
var routeNames = map[kind]string{
	kindBase:      "base",
	kindCatalog:   "catalog",
	kindTags:      "tags",
	kindManifest:  "manifest",
	kindBlob:      "blob",
	kindUploads:   "uploads",
	kindUpload:    "upload",
	kindReferrers: "referrers",
	kindSummary:   "summary",
	kindInventory: "inventory",
	kindDelta:     "delta",
}

// Patterns maps the names returned by Classify to readable paths.
var Patterns = map[string]string{
	"base":      "/v2/",
	"catalog":   "/v2/_catalog",
	"tags":      "/v2/{name}/tags/list",
	"manifest":  "/v2/{name}/manifests/{reference}",
	"blob":      "/v2/{name}/blobs/{digest}",
	"uploads":   "/v2/{name}/blobs/uploads/",
	"upload":    "/v2/{name}/blobs/uploads/{id}",
	"referrers": "/v2/{name}/referrers/{digest}",
	"summary":   "/v2/_elliptics/follow/summary",
	"inventory": "/v2/{name}/_elliptics/follow/inventory",
	"delta":     "/v2/{name}/_elliptics/follow/delta/{base}/{digest}",
}

// Classify returns the name of the route that a path belongs to. It also returns the repository in
// the path, if the repository's name is valid. Both results are empty for an unknown path.
func Classify(prefix, path string) (name, repository string) {
	path, ok := strings.CutPrefix(path, normalPrefix(prefix))
	if !ok {
		return "", ""
	}
	r, ok := parseRoute(path)
	if !ok {
		return "", ""
	}
	if images.CheckRepository(r.name) == nil {
		repository = r.name
	}
	return routeNames[r.kind], repository
}
