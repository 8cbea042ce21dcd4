package api

import (
	"slices"
	"strings"
)

// setCacheControl tells caches how they may treat the response to an authorized GET or HEAD.
// Proxies such as nginx ignore the Authorization header when they cache, so every response that
// needs a login must say "private".
func (c *call) setCacheControl() {
	directives := c.w.Header()["Cache-Control"] // Options.Header may have set the header already.
	switch {
	case c.route.kind == kindDelta:
		directives = []string{"no-store"}
	case len(directives) > 0:
	case c.route.kind == kindBlob:
		directives = []string{"max-age=31536000"} // The content of a digest never changes.
	case c.route.kind != kindManifest || c.tag != "":
		directives = []string{"no-cache"}
	}
	isContent := c.route.kind == kindBlob || c.route.kind == kindManifest
	// If Options.Public is nil, the registry needs no login, and every response is public.
	// Otherwise, only blobs and manifests can be public. A list is private even for a public
	// repository, because its content can depend on the user.
	if isPublic := c.h.opt.Public == nil || isContent && c.h.opt.Public(c.route.name); !isPublic && !slices.Contains(directives, "private") {
		directives = append([]string{"private"}, directives...)
	}
	if len(directives) > 0 {
		c.w.setHeader("Cache-Control", strings.Join(directives, ", "))
	}
}
