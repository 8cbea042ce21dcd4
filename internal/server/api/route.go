package api

import (
	"net/http"
	"strings"
)

// kind identifies an endpoint of the API.
type kind int

const (
	kindBase kind = iota
	kindSummary
	kindCatalog
	kindTags
	kindManifest
	kindBlob
	kindUploads
	kindUpload
	kindReferrers
	kindInventory
	kindDelta
)

// methods maps each kind of path to the HTTP methods that it supports.
var methods = map[kind][]string{
	kindBase:      {http.MethodGet, http.MethodHead},
	kindCatalog:   {http.MethodGet, http.MethodHead},
	kindTags:      {http.MethodGet, http.MethodHead},
	kindManifest:  {http.MethodGet, http.MethodHead, http.MethodPut, http.MethodDelete},
	kindBlob:      {http.MethodGet, http.MethodHead, http.MethodDelete},
	kindUploads:   {http.MethodPost},
	kindUpload:    {http.MethodGet, http.MethodHead, http.MethodPatch, http.MethodPut, http.MethodDelete},
	kindReferrers: {http.MethodGet, http.MethodHead},
	kindSummary:   {http.MethodGet, http.MethodHead},
	kindInventory: {http.MethodGet, http.MethodHead},
	kindDelta:     {http.MethodGet},
}

// route is a parsed path. Its parts are not validated.
type route struct {
	kind kind
	name string // the repository's name
	ref  string // tag, digest, or ID of an upload
	base string // the digest of a delta's base
}

// parseRoute parses a path (see "Endpoints" in the OCI specification). It parses from the end of
// the path, because a repository name may itself contain elements such as "manifests" or "tags".
func parseRoute(path string) (route, bool) {
	path, ok := strings.CutPrefix(path, "/v2")
	if !ok {
		return route{}, false
	}
	switch path {
	case "", "/":
		return route{kind: kindBase}, true
	case "/_catalog":
		return route{kind: kindCatalog}, true
	case "/_elliptics/follow/summary":
		return route{kind: kindSummary}, true
	}
	if path, ok = strings.CutPrefix(path, "/"); !ok {
		return route{}, false
	}
	if name, ok := strings.CutSuffix(path, "/_elliptics/follow/inventory"); ok {
		return route{kind: kindInventory, name: name}, true
	}
	rest, last, ok := strings.CutLast(path, "/")
	if !ok {
		return route{}, false
	}
	name, word, ok := strings.CutLast(rest, "/")
	if !ok {
		return route{}, false
	}
	if name, ok := strings.CutSuffix(name, "/_elliptics/follow/delta"); ok {
		return route{kind: kindDelta, name: name, ref: last, base: word}, true
	}
	switch {
	case word == "tags" && last == "list":
		return route{kind: kindTags, name: name}, true
	case word == "manifests" && last != "":
		return route{kind: kindManifest, name: name, ref: last}, true
	case word == "referrers" && last != "":
		return route{kind: kindReferrers, name: name, ref: last}, true
	case word == "blobs" && last == "uploads":
		return route{kind: kindUploads, name: name}, true
	case word == "blobs" && last != "":
		return route{kind: kindBlob, name: name, ref: last}, true
	case word == "uploads":
		if name, word, ok = strings.CutLast(name, "/"); ok && word == "blobs" {
			if last == "" {
				return route{kind: kindUploads, name: name}, true
			}
			return route{kind: kindUpload, name: name, ref: last}, true
		}
	}
	return route{}, false
}

// access returns the permissions that a request needs.
func (r route) access(method string) []Access {
	of := func(actions ...string) (list []Access) {
		for _, action := range actions {
			list = append(list, Access{Type: "repository", Name: r.name, Action: action})
		}
		return list
	}
	switch {
	case r.kind == kindBase:
		return nil
	case r.kind == kindCatalog, r.kind == kindSummary:
		return []Access{{Type: "registry", Name: "catalog", Action: "*"}}
	case r.kind == kindUploads, r.kind == kindUpload, method == http.MethodPut:
		return of("pull", "push")
	case method == http.MethodDelete:
		return of("delete")
	}
	return of("pull")
}
