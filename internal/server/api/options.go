package api

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// MaxHeaderBytes is the value for http.Server.MaxHeaderBytes in a server that uses a Handler. It
// leaves room for a Range header with a thousand ranges, or for a bearer token that contains a
// certificate chain.
const MaxHeaderBytes = 128 << 10

// Options configure a Handler. The zero value of each field selects its default.
type Options struct {
	// Prefix is the path before /v2/, as in "/registry/".
	Prefix string
	// Host, if not nil, supplies the scheme and host of all Location URLs. By default, the scheme
	// and host come from the request and its proxy headers, and the URLs are relative if the scheme
	// cannot be determined.
	Host *url.URL
	// RelativeLocations makes the URLs in all Location headers relative.
	RelativeLocations bool
	// Header is added to every response.
	Header http.Header

	// MaxManifest is the maximum size of a manifest in bytes; default 4 MiB.
	MaxManifest int64
	// TagsMax is the maximum page size that a client can request for a list of tags; default 10000.
	// A lower TagsMax does not affect clients that request no page size. Their pages hold
	// max(10000, TagsMax) tags.
	TagsMax int
	// CatalogMax is the maximum page size of the catalog; default 10000.
	CatalogMax int
	// MaxChunk is the maximum upload chunk size that is advertised to clients, in bytes. Zero means
	// unlimited.
	MaxChunk int64

	// WhyRefused returns why the registry currently refuses policy.Push or policy.Delete to every
	// client, or "". Such a request gets 405 with that message. By default, nothing is refused.
	WhyRefused func(policy.Action) string

	// Secret is the key that signs upload URLs. All registries behind one address must use the same
	// key. The default is a shared secret in the store.
	Secret []byte
	// UploadExpiry is how long the location of an upload is valid; default 7 days.
	UploadExpiry time.Duration
	// StallTimeout ends requests and responses that make no progress for that long; default 1
	// minute.
	StallTimeout time.Duration

	// Authorize checks that a request has all the permissions in access. The list is empty for /v2/
	// itself. Authorize should fail with *Refusal. By default, everything is allowed.
	Authorize func(r *http.Request, access []Access) (Grant, error)
	// Public reports whether an anonymous client may pull a repository. If so, shared HTTP caches
	// may store the repository's content. Public must be set if Authorize is set. By default, every
	// repository is public.
	Public func(repository string) bool
	// Withholds reports whether a Proxy hides a stored repository, which lists must then omit. It
	// may be nil.
	Withholds func(ctx context.Context, repository string) bool
	// ChallengeWithheld, if not nil, makes a Proxy answer 404 instead of 401 if a request names
	// another registry in the query parameter ns, and has no credentials. It is called for each
	// such request.
	ChallengeWithheld func()
	// PullsUnknown is true if the registry cannot tell which repositories a user may pull, because
	// an external token server decides that. The summary of repositories that is sent to follower
	// registries then omits all fingerprints (content hashes). Otherwise a follower could get the
	// fingerprints of repositories that it may not pull.
	PullsUnknown bool
	// Followable serves the endpoints that follower registries query to replicate this registry. If
	// it is nil, these endpoints respond with 404.
	Followable Followable
	// Deltas lets followers download a layer as its differences from another layer.
	Deltas bool
	// CheckUpload can refuse an upload to a repository before the client sends any data.
	CheckUpload func(ctx context.Context, repository string) error
	// CheckBlob can refuse the download, upload, or mount of a blob. A refused HEAD request gets
	// 404, so that a client that pushes goes on to the upload, whose answer can show the reason.
	CheckBlob func(ctx context.Context, repository string, d digest.Digest) error
	// CheckPull is called for each GET or HEAD of an existing manifest, and refuses the request by
	// returning an error. It can return a *Refusal to ask the client to log in, or a *Hold.
	CheckPull func(r *http.Request, p Pull) error
	// Event is called for each pull and change before the response ends. It must not block.
	Event func(r *http.Request, e Event)
	// AllStaleReferrers applies a request's kv.StaleReads to every list of referrers. By default,
	// it applies only to those of a BuildKit attestation, which Docker 29 needs for a pull.
	AllStaleReferrers bool
	// CountPull is called once for each image that a client downloads, but not for followers and
	// scanners. It must not block.
	CountPull func(repository string)
	// Refused is called with the reason for each request that Authorize allowed but a policy
	// forbids.
	Refused func(r *http.Request, e Event, reason string)
	// Running returns the number of environments that run a deleted tag or manifest. Only one of
	// tag and d is set. If the result is not 0, the response has a warning. Running may be nil.
	Running func(ctx context.Context, repository, tag string, d digest.Digest) (int, error)
	// DeletedTags makes the deletion of a manifest emit a second event that lists the tags deleted
	// with it. This costs an extra read.
	DeletedTags bool
	// Unavailable returns a message for clients if err means that the storage is unavailable, and
	// "" otherwise. The message must not reveal network addresses.
	Unavailable func(err error) string

	// Logger logs bugs and storage failures; nil discards them.
	Logger *slog.Logger
	// Now returns the time; default time.Now.
	Now func() time.Time
}

// normalPrefix returns "" or a path that begins with a slash and does not end with one.
func normalPrefix(prefix string) string {
	prefix = strings.TrimRight(prefix, "/")
	if prefix != "" && !strings.HasPrefix(prefix, "/") {
		prefix = "/" + prefix
	}
	return prefix
}

func (o *Options) fill() {
	o.Prefix = normalPrefix(o.Prefix)
	header := http.Header{}
	// Copy the header with Add, which canonicalizes the names from the configuration.
	for key, values := range o.Header {
		for _, v := range values {
			header.Add(key, v)
		}
	}
	o.Header = header
	if o.MaxManifest <= 0 {
		o.MaxManifest = db.DefaultMaxManifest
	}
	if o.TagsMax <= 0 {
		o.TagsMax = defaultListSize
	}
	if o.CatalogMax <= 0 {
		o.CatalogMax = defaultListSize
	}
	if o.UploadExpiry <= 0 {
		o.UploadExpiry = 7 * 24 * time.Hour
	}
	if o.StallTimeout <= 0 {
		o.StallTimeout = defaultStallTimeout
	}
	if o.Authorize == nil {
		o.Authorize = func(*http.Request, []Access) (Grant, error) { return Grant{Admin: true}, nil }
	}
	if o.WhyRefused == nil {
		o.WhyRefused = func(policy.Action) string { return "" }
	}
	if o.CheckUpload == nil {
		o.CheckUpload = func(context.Context, string) error { return nil }
	}
	if o.CheckBlob == nil {
		o.CheckBlob = func(context.Context, string, digest.Digest) error { return nil }
	}
	if o.CheckPull == nil {
		o.CheckPull = func(*http.Request, Pull) error { return nil }
	}
	if o.CountPull == nil {
		o.CountPull = func(string) {}
	}
	if o.Event == nil {
		o.Event = func(*http.Request, Event) {}
	}
	if o.Refused == nil {
		o.Refused = func(*http.Request, Event, string) {}
	}
	if o.Unavailable == nil {
		o.Unavailable = func(error) string { return "" }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
}

// Access is a permission that a request needs, in terms of Docker's token authentication.
type Access struct {
	Type   string // "repository" or "registry"
	Name   string // the repository name as the client and bearer tokens spell it
	Action string // "pull", "push", "delete" or "*"
	// FullName is the name of the repository in access rules. If it is empty, Name is used.
	FullName string
	// OwnUpload is true if the request adds to an upload, or completes it, with a bearer token that
	// was already accepted for this upload.
	OwnUpload bool
}

// PullAny is the permission to pull blobs from all repositories. A blob mount needs it if the
// request names no source repository. Its Type is "registry", so access rules never take its Name
// for the name of a repository.
var PullAny = Access{Type: "registry", Name: "blobs", Action: "pull"}

// Grant is the result of an authorization.
type Grant struct {
	User string // "" if unknown
	Rule string // the rule that permits the request; "" if there are no rules
	// Visible reports whether the catalog shows a repository to the user. If it is nil, all
	// repositories are shown.
	Visible func(repository string) bool
	// Scanner is true if an access rule gives the user the scan permission for the request's
	// repository.
	Scanner bool
	// OnlyScans is true if no other permission lets the user pull from that repository. Such a
	// user's pulls do not count as a use of the image for retention or eviction.
	OnlyScans bool
	// Pusher is true if the user may push to the request's repository, even if this request's
	// bearer token allows only pulls. It is set only in requests for manifests. Clients also read
	// manifests during a push, and Pusher lets Options.CheckPull exempt those reads from pull
	// rules.
	Pusher bool
	// PushCheck is true for a HEAD of a manifest with a bearer token that also asked for push.
	PushCheck bool
	// HasScopes is true if the client has sent a bearer token that states what it has asked for. It
	// is set only in requests for manifests.
	HasScopes bool
	// Admin is true if the user has the admin permission. It is set only for PUT and DELETE.
	Admin bool
	// Groups lists the user's groups at an OIDC issuer.
	Groups []string
	// Delegated is true if the client has logged in with a robot's token, and a manager rather than
	// an administrator created that token. A manager is a user who may manage the robot's tokens
	// because of a rule in policy.robots.
	Delegated bool
}

// Pull is an authorized request for a manifest.
type Pull struct {
	Grant      Grant
	Repository string
	Tag        string // "" for a pull by digest
	Manifest   *images.Manifest
	// MayChallenge is false if the client must not be asked for a login. See ChallengeWithheld.
	MayChallenge bool
	// MayHold is false for followers, for scanners, and for requests from within the process.
	MayHold bool
}

// author returns the user name to record in the history of a repository.
func (g Grant) author() string { return images.Author(g.User) }

// Refusal means that a request is not allowed.
type Refusal struct {
	Status  int         // 401, 403, or 429; default 401
	Header  http.Header // for the response, such as WWW-Authenticate
	Message string      // for the client
}

func (r *Refusal) Error() string { return r.Message }

// These are the actions of an Event.
const (
	ActionPull   = "pull"
	ActionPush   = "push"
	ActionMount  = "mount"
	ActionDelete = "delete"
	// ActionVulnerability means that a scan has found new critical vulnerabilities in an image.
	ActionVulnerability = "vulnerability"
)

// Event describes a pull or a change. A HEAD request is reported as a pull.
type Event struct {
	Action     string
	Repository string
	From       string        // source of a mount, if the client named it
	Digest     digest.Digest // for deleted tags, the image that they named
	Tags       []string      // the tags that were set, deleted, or pulled
	MediaType  string
	Size       int64          // bytes of the blob or manifest; 0 for deletions
	Blob       bool           // true for a blob, false for a manifest
	User       string         // "" if unknown
	Rule       string         // the access rule that permitted the request
	BuildCache bool           // the pushed manifest is a build cache
	Follower   bool           // the client is a registry that follows this one
	Scanner    bool           // the client has the scan permission, and pulls only to scan
	PushCheck  bool           // see Grant.PushCheck
	Findings   []scan.Finding // for ActionVulnerability: the new critical vulnerabilities
}
