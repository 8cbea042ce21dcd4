// Package remotetest imitates other registry products, so that the cache, followers, and imports
// are tested against their behavior instead of this registry's.
package remotetest

import (
	"net/http"
	"slices"
	"time"
)

// Product describes how a registry product, such as Harbor or Quay, deviates from the distribution
// specification, and which choices it makes where the specification leaves them open. The zero
// value follows the specification, and uses bearer tokens. The descriptions are based on the
// documents in Sources. Only Harbor's was checked against the real product, in version 2.15.2.
type Product struct {
	Name    string
	Sources []string
	// Unverified names the fields whose values are not confirmed by the documents in Sources. It
	// covers only the fields that are set, because a zero value is always just an assumption.
	Unverified string

	BasicAuth     bool          // clients send the password with each request, instead of a bearer token
	NoLogin       bool          // requests need neither a password nor a token
	TokenLifetime time.Duration // the default is one minute, as in the specification of tokens
	// ExpiredStatus, if set, is the status for an expired token. The response has no challenge.
	ExpiredStatus int
	Scope         string // the scope in all challenges, if it is not the repository's
	// Redirects names the routes, such as "blobs", that lead to another host. Tests of such a
	// product must connect to the Fake in memory, whatever the address.
	Redirects []string
	// CatalogStatus is the HTTP status with which the product refuses its catalog to a login that
	// is limited to one project. 0 means that the catalog is served.
	CatalogStatus int
	PageSize      int // the default length of a page of a list; 0 means unlimited
	MaxPageSize   int // the longest page that a client can request; 0 means PageSize
	// RefusesLargePages means that a request for more than MaxPageSize fails.
	RefusesLargePages bool
	// CursorName, if set, makes the product paginate lists with an opaque cursor. The link to the
	// next page is then an absolute URL, and has the cursor in the query parameter of this name.
	CursorName  string
	MissingTag  string // the error code for a deleted tag, if it is not MANIFEST_UNKNOWN
	NoReferrers bool   // there is no referrers API
	NullTag     bool   // tag lists include a JSON null as an element
	DigestTags  bool   // tag lists include digests in addition to tag names
	// Nested means that the response to a tag listing also names the child repositories, and
	// describes every manifest. Tags can then also be listed for a path that is only the parent of
	// other repositories.
	Nested bool
	// Harbor means that the product behaves like Harbor: it uses the code NOT_FOUND for everything
	// that is missing, refuses names without a project, and does what harbor.go describes.
	Harbor bool
	// RefusesTokens means that anonymous clients get no token for a repository that is private
	// (401) or missing (403), and that a login gets 403 for a private repository.
	RefusesTokens bool
	Limit         Limit
}

// Limit is a rate limit with a fixed window.
type Limit struct {
	Requests   int // 0 means no limit
	Window     time.Duration
	RetryAfter bool // a refusal says when the window ends
	// PullsOnly means that only GET requests for manifests count towards the limit.
	PullsOnly bool
	Headers   bool // responses have RateLimit headers
}

// Services names the products that are public registries.
var Services = []string{"Docker Hub", "GHCR", "Quay", "registry.k8s.io", "ECR Public"}

// Named returns the product with the given name. It panics if there is none.
func Named(name string) Product {
	return Products[slices.IndexFunc(Products, func(p Product) bool { return p.Name == name })]
}

// Products lists the imitated products.
var Products = []Product{
	{
		Name: "Harbor", Harbor: true, CatalogStatus: http.StatusUnauthorized, MissingTag: "NOT_FOUND",
		Sources: []string{
			"goharbor/harbor at c50c7ddd6e: src/server/registry/{catalog,manifest,referrers,tag}.go",
			"the same: src/server/middleware/{v2auth/auth,artifactinfo/artifact_info,security/robot}.go",
			"the same: src/server/v2.0/handler/{artifact,base,repository}.go, api/v2.0/swagger.yaml",
		},
	},
	{
		Name: "Harbor 2.7", Harbor: true, CatalogStatus: http.StatusUnauthorized, MissingTag: "NOT_FOUND", NoReferrers: true,
		Sources: []string{"https://github.com/goharbor/harbor/issues/18305"},
	},
	{
		Name: "Quay", PageSize: 100, MissingTag: "TAG_EXPIRED", TokenLifetime: time.Hour,
		Redirects: []string{"blobs"}, Limit: Limit{Requests: 50, Window: time.Second},
		Sources: []string{
			"quay/quay: endpoints/v2/{__init__,errors,manifest,v2auth}.py",
			"https://github.com/deitch/docker_registry2/issues/106",
			"https://access.redhat.com/solutions/6218921",
			"https://access.redhat.com/node/5531191",
		},
		Unverified: "Redirects, and the exact number of requests",
	},
	{
		Name: "Quay in 2021", PageSize: 50, CursorName: "next_page",
		Sources: []string{"https://github.com/deitch/docker_registry2/issues/56"},
	},
	{
		Name: "GitLab", CatalogStatus: http.StatusUnauthorized, NoReferrers: true,
		Sources:    []string{"https://github.com/portainer/portainer/issues/2956"},
		Unverified: "NoReferrers",
	},
	{
		Name: "GHCR", RefusesTokens: true, CatalogStatus: http.StatusForbidden, PageSize: 100, MaxPageSize: 1000, NoReferrers: true,
		ExpiredStatus: http.StatusForbidden, Redirects: []string{"blobs"}, Limit: Limit{Requests: 44_000, Window: time.Minute},
		Sources: []string{
			"https://github.com/argoproj-labs/argocd-image-updater/issues/1660",
			"https://github.com/falcosecurity/plugins/issues/1069",
		},
		Unverified: "CatalogStatus, MaxPageSize, NoReferrers, ExpiredStatus, Redirects",
	},
	{
		Name: "Docker Hub", CatalogStatus: http.StatusUnauthorized, TokenLifetime: 5 * time.Minute, Redirects: []string{"blobs"},
		Limit:      Limit{Requests: 100, Window: 6 * time.Hour, PullsOnly: true, Headers: true},
		Sources:    []string{"docker/docs: content/manuals/docker-hub/usage/pulls.md", "https://github.com/containerd/containerd/issues/6377"},
		Unverified: "CatalogStatus, Redirects, that a 404 counts as a pull, and that a refusal has no Retry-After",
	},
	{
		Name: "registry.k8s.io", NoLogin: true, CatalogStatus: http.StatusNotFound, Nested: true,
		Redirects: []string{"blobs", "manifests", "referrers", "tags"}, Limit: Limit{Requests: 5000, Window: time.Minute},
		Sources: []string{
			"kubernetes/registry.k8s.io at 02d4858fc9: the page on request handling in cmd/archeio",
			"https://github.com/kubernetes/k8s.io/pull/5174",
		},
		Unverified: "Nested",
	},
	{
		Name: "ECR Public", CatalogStatus: http.StatusNotFound, PageSize: 1000, RefusesLargePages: true, CursorName: "last",
		TokenLifetime: time.Hour, ExpiredStatus: http.StatusBadRequest, Scope: "aws",
		Redirects: []string{"blobs"}, Limit: Limit{Requests: 1, Window: time.Second, PullsOnly: true},
		Sources: []string{
			"https://github.com/aws/containers-roadmap/issues/2835",
			"https://github.com/aws/aws-lambda-web-adapter/issues/429",
			"https://github.com/CodesWhat/drydock/pull/927",
		},
		Unverified: "CatalogStatus, RefusesLargePages, Scope, Redirects, and that every GET of a manifest counts as a pull",
	},
	{
		Name: "ECR", BasicAuth: true, PageSize: 100, MaxPageSize: 1000, RefusesLargePages: true, CursorName: "last",
		Sources: []string{
			"https://github.com/deitch/docker_registry2/issues/34",
			"https://github.com/genuinetools/reg/issues/206",
			"https://github.com/google/go-containerregistry/issues/681",
		},
		Unverified: "BasicAuth",
	},
	{
		Name: "Google", Nested: true, CatalogStatus: http.StatusForbidden,
		Sources: []string{
			"google/go-containerregistry: pkg/v1/google/list.go",
			"https://github.com/kubernetes-sigs/promo-tools/issues/7",
		},
		Unverified: "CatalogStatus",
	},
	{
		Name: "Azure", PageSize: 100, Limit: Limit{Requests: 1000, Window: time.Minute, RetryAfter: true},
		Sources: []string{
			"MicrosoftDocs/azure-management-docs: articles/container-registry/container-registry-skus.md",
			"MicrosoftDocs/azure-docs: includes/container-registry-limits.md",
		},
		Unverified: "PageSize, RetryAfter",
	},
	{
		Name: "Artifactory", DigestTags: true,
		Sources: []string{"https://github.com/podman-container-tools/skopeo/issues/2346", "https://github.com/containers/image/pull/2440"},
	},
	{
		Name: "Nexus", BasicAuth: true, NullTag: true, NoReferrers: true,
		Sources:    []string{"https://github.com/podman-container-tools/skopeo/issues/2409"},
		Unverified: "BasicAuth, NoReferrers",
	},
}
