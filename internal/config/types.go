package config

import (
	"cmp"
	"net/http"
	"slices"
	"time"
)

// Config is the content of a configuration file. The YAML key of each field is the field's name in
// lower case. Where the Go type is not specific enough, the struct tag "is" names the kind of
// value, such as "path". The package-level map named kinds defines these kinds.
type Config struct {
	Version string
	// Setup is a random value from "init". A store or a backup that has had access rules refuses a
	// file with another value, because that file is a new one, without those rules.
	Setup         string
	Log           Log
	LogLevel      string `is:"level"` // an older name of log.level
	Storage       Storage
	Bucket        Bucket
	Auth          Auth
	Middleware    Ignored // ignored, except that checkMiddleware rejects registry and repository middleware
	HTTP          HTTP
	Notifications Notifications
	Redis         Ignored
	Compatibility Ignored // exists only in Distribution 2 (the image registry:2)
	Reporting     Ignored // exists only in Distribution 2 (the image registry:2)
	Health        Health
	Catalog       Catalog
	Tags          Tags
	Proxy         Proxy
	Mirror        Mirror
	Follow        []FollowedRegistry
	Validation    Validation
	Policy        Policy
	Metrics       Metrics
	Status        Status
	// Signatures lists the keys and CAs that are trusted to sign images. The web pages show a
	// signature by one of them as verified, and pull rules can require such a signature.
	Signatures []Authority
}

// Ignored is the type of a key or section that Distribution supports, but that has no effect in
// this registry. Any value is accepted.
type Ignored struct{}

// Log is the log section.
type Log struct {
	Level        string `is:"level"`
	Formatter    string `is:"text|json|logstash"`
	Fields       map[string]any
	ReportCaller bool
	AccessLog    struct {
		Disabled     bool
		Formatter    string  `is:"full|summary" json:",omitempty"` // if empty, "serve" chooses
		ProxyHeaders Ignored `json:"-"`
	}
	// Audit is the file of the audit log, or "stdout".
	Audit string `is:"path"`
	// Keep is how long the audit trail keeps its records. The default is a year, and 0 stops it.
	Keep  time.Duration `is:"age" json:",omitempty"`
	Hooks Ignored
}

// AccessLogSummary is the value of log.accesslog.formatter for one line for each push and pull.
const AccessLogSummary = "summary"

// Storage is the storage section. Its field Elliptics is only a placeholder, because the keys below
// storage.elliptics are decoded into the type Parameters.
type Storage struct {
	Elliptics   ellipticsKeys
	Delete      struct{ Enabled bool }
	Maintenance struct {
		ReadOnly      struct{ Enabled bool }
		UploadPurging UploadPurging
	}
	Redirect, Cache, Tag Ignored
}

// UploadPurging sets how long an upload can be resumed after the registry last received data for
// it.
type UploadPurging struct {
	Enabled          bool          // whether idle uploads expire; default: true
	Age              time.Duration // how long an idle upload is kept; 0 means one week
	Interval, DryRun Ignored
}

// Auth is the auth section. HTPasswd and Token are mutually exclusive.
type Auth struct {
	HTPasswd *HTPasswd
	Token    *Token
	OIDC     []OIDC
	Accounts *Accounts `json:",omitempty"`
}

// HTPasswd configures password authentication with an htpasswd file.
type HTPasswd struct {
	Realm string
	Path  string `is:"path"`
}

// Token configures authentication with bearer tokens from an external server.
type Token struct {
	Realm, Service, Issuer string
	RootCertBundle         string `is:"path"`
	JWKS                   string `is:"path"` // a file or a URL
	// JWKSRefreshInterval is how often JWKS is read again; see Token.RefreshInterval.
	JWKSRefreshInterval *time.Duration `json:",omitzero"`
	AutoRedirect        bool
	AutoRedirectPath    string
	SigningAlgorithms   []string `is:"words"`
}

// Type returns the configured authentication method: "htpasswd", "token", or "oidc", in that order
// of precedence, or "" if there is none.
func (a *Auth) Type() string {
	switch {
	case a.HTPasswd != nil:
		return "htpasswd"
	case a.Token != nil:
		return "token"
	case len(a.OIDC) > 0:
		return "oidc"
	}
	return ""
}

// Parameters returns the values of auth.htpasswd or auth.token, in the types that Distribution's
// authentication backends expect.
func (a *Auth) Parameters() map[string]any {
	p := make(map[string]any)
	set := func(key, value string) {
		if value != "" {
			p[key] = value
		}
	}
	if h := a.HTPasswd; h != nil {
		p["realm"], p["path"] = h.Realm, h.Path
	}
	if t := a.Token; t != nil {
		p["realm"] = t.Realm
		p["service"] = t.Service
		p["issuer"] = t.Issuer
		p["autoredirect"] = t.AutoRedirect
		set("rootcertbundle", t.RootCertBundle)
		set("jwks", t.JWKS)
		p["jwksrefreshinterval"] = t.RefreshInterval().String()
		set("autoredirectpath", t.AutoRedirectPath)
		if len(t.SigningAlgorithms) > 0 {
			names := make([]any, len(t.SigningAlgorithms))
			for i, name := range t.SigningAlgorithms {
				names[i] = name
			}
			p["signingalgorithms"] = names
		}
	}
	return p
}

// HTTP is the http section.
type HTTP struct {
	Addr         string
	Net          string `is:"tcp|unix"`
	Host         string
	Prefix       string
	Secret       string
	RelativeURLs bool
	DrainTimeout time.Duration
	TLS          TLS
	Headers      http.Header
	Debug        struct {
		Addr       string
		Prometheus struct {
			Enabled bool
			Path    string
		}
	}
	HTTP2 struct{ Disabled bool }
	H2C   struct{ Enabled bool }
	// MaxChunk is the maximum upload chunk size that is advertised to clients, in bytes. Zero means
	// no limit.
	MaxChunk Size
	// Deltas lets followers download layers as deltas, which costs CPU time.
	Deltas bool `json:",omitzero"`
	// TrustedProxies lists the addresses and networks of trusted proxies. The registry uses the
	// X-Forwarded-For and X-Request-Id headers that these proxies send. The entry "unix" means all
	// connections to a Unix socket.
	TrustedProxies []string `is:"words"`
}

// TLS is the http.tls section.
type TLS struct {
	Certificate  string   `is:"path"`
	Key          string   `is:"path"`
	ClientCAs    []string `is:"path"`
	ClientAuth   string   `is:"request-client-cert|require-any-client-cert|verify-client-cert-if-given|require-and-verify-client-cert"`
	MinimumTLS   string   `is:"tls1.2|tls1.3"`
	CipherSuites []string `is:"words"`
	LetsEncrypt  struct {
		CacheFile    string `is:"path"`
		Email        string
		Hosts        []string `is:"words"`
		DirectoryURL string
	}
	// Redirect is an address, such as :80, on which plain HTTP requests are redirected to HTTPS.
	Redirect string
}

// Notifications is the notifications section.
type Notifications struct {
	Events    Ignored
	Endpoints []Endpoint
}

// Endpoint is an address to which events are sent.
type Endpoint struct {
	Name              string
	Disabled          bool
	URL               string   `is:"url"`
	Format            string   `is:"distribution|cloudevents|chat"` // the format of the events; default: distribution
	Problems          bool     `json:",omitempty"`                  // sends the problems of the status instead of events
	Repositories      []string `is:"repositories"`                  // the repositories whose events are sent; default: all
	Tags              []string `is:"tags"`                          // the tags whose events are sent; default: all events
	Headers           http.Header
	Secret            WebhookSecret `json:",omitempty"` // signs the events
	PrivateHeaders    *bool         // Headers do not follow a redirect to another host; default: true
	Timeout           time.Duration
	Threshold         int
	Backoff           time.Duration
	PropagateBaggage  Ignored  `json:"-"`
	IgnoredMediaTypes []string `is:"words"` // an older name of ignore.mediatypes
	Ignore            struct {
		MediaTypes []string `is:"words"`
		Actions    []string `is:"words"`
		Untagged   bool     // ignore events without a tag; this includes all blob events
	}
}

// Health is the health section. While one of its checks fails, the registry responds with 503.
type Health struct {
	StorageDriver struct {
		Enabled   bool
		Interval  time.Duration
		Threshold int
	}
	File []struct {
		File      string `is:"path"`
		Interval  time.Duration
		Threshold int
	}
	HTTP []struct {
		URI        string `is:"url"`
		Headers    http.Header
		StatusCode int
		Timeout    time.Duration
		Interval   time.Duration
		Threshold  int
	}
	TCP []struct {
		Addr      string
		Timeout   time.Duration
		Interval  time.Duration
		Threshold int
	}
}

// Catalog is the catalog section.
type Catalog struct{ MaxEntries int }

// Tags is the tags section.
type Tags struct{ MaxTags int }

// Proxy is the proxy section, which makes this registry a pull-through cache of one upstream
// registry.
type Proxy struct {
	RemoteURL string
	Login
	CA string `is:"path" json:",omitzero"` // PEM file with additional CA certificates
	// TTL is how long an image stays cached after its last pull. Nil means one week, and 0 means
	// forever.
	TTL               *time.Duration
	CacheWriteTimeout Ignored
	RangePassthrough  Ignored  `json:"-"`
	EvictionPolicy    Ignored  `json:"-"`
	TrustedRedirects  Ignored  `json:"-"`
	TLS               ProxyTLS `json:",omitzero"`
	// TrustedRealms, unless it is empty, lists the origins of the only token servers that the cache
	// uses beside upstream's own and Docker Hub's. Earlier versions omit it from their digests.
	TrustedRealms []string `is:"words" json:"-"`
	// Private is like MirroredRegistry.Private. Settings.ProxyPrivate applies its default.
	Private   []string `is:"repositories" json:",omitempty"`
	Challenge bool     `json:",omitzero"` // like Mirror.Challenge
	// Aliases lists other host names of the upstream registry. Clients such as containerd name the
	// upstream in the query parameter "ns", and may use any of these names there.
	Aliases []string `is:"words"`
	// CheckInterval is how long a cached tag is served before it is compared with the upstream
	// registry again. Nil means one minute, and zero means on every request.
	CheckInterval *time.Duration
	// FollowDeletions makes the cache delete a tag once the upstream registry has deleted it.
	FollowDeletions bool
	Connections     int `json:",omitzero"` // limits the connections for one layer; default: 16
}

// CheckEvery returns how long a cached tag is served before it is compared with the upstream
// registry again. That is CheckInterval, or one minute by default. Zero means on every request.
func (p *Proxy) CheckEvery() time.Duration {
	if p.CheckInterval == nil {
		return time.Minute
	}
	return *p.CheckInterval
}

// Mirror is the mirror section, which lists upstream registries whose images this registry caches
// alongside its own.
type Mirror struct {
	// Only makes the registry refuse all pushes and deletions of clients. It is omitted from JSON
	// if false, so that the digests of a cluster's settings match those of earlier versions.
	Only       bool `json:",omitzero"`
	Space      Size // size limit of all mirrored images; 0 means no limit
	Registries []MirroredRegistry
	// Challenge makes the cache ask for a login even if a request names an upstream in the query
	// parameter "ns". containerd answers that with its password for the upstream.
	Challenge bool `json:",omitzero"`
	// Images lists the images to fetch in advance, such as docker.io/library/alpine:3.
	Images []string `is:"words"`
	// Platforms selects which platforms, such as linux/amd64, are fetched in advance for the
	// entries of Images. The default is all platforms.
	Platforms []string `is:"words"`
}

// MirroredRegistry is an entry of Mirror.Registries. A plain name sets only Name.
type MirroredRegistry struct {
	Name string // such as docker.io; prefixes the local names of the mirrored repositories
	URL  string `is:"url"` // the upstream registry's address; default: https:// followed by Name
	Login
	CA           string   `is:"path" json:",omitzero"` // PEM file with additional CA certificates
	Repositories []string `is:"repositories"`          // the upstream repositories to mirror; default: all
	// Private lists the upstream repositories that the cache may serve even though they are
	// private, which means that the upstream registry requires a login to pull them.
	Private         []string       `is:"repositories"`
	Check           *time.Duration // how often tags are revalidated; default: one minute
	Keep            time.Duration  `is:"age"`                  // how long an image stays cached after its last pull; 0 means as long as there is space
	Delay           time.Duration  `is:"age" json:",omitzero"` // how long the previous image is still served after a tag has moved upstream
	MinLifetime     time.Duration  `is:"age" json:",omitzero"` // a delayed tag skips an image that upstream replaces sooner; 0 skips none
	FollowDeletions bool
	Connections     int `json:",omitzero"` // limits the connections for one layer; default: 16
}

// HasDelay reports whether any mirrored registry has a Delay, which makes the cache keep serving a
// tag's previous image for a while after the tag has moved upstream.
func (m *Mirror) HasDelay() bool {
	return slices.ContainsFunc(m.Registries, func(r MirroredRegistry) bool { return r.Delay > 0 })
}

// Address returns the URL of the upstream registry, which defaults to https:// followed by Name.
func (r *MirroredRegistry) Address() string { return cmp.Or(r.URL, "https://"+r.Name) }

// CheckEvery returns how long a cached tag is served before it is compared with the upstream
// registry again. That is the field Check, or one minute by default. Zero means on every request.
func (r *MirroredRegistry) CheckEvery() time.Duration {
	if r.Check == nil {
		return time.Minute
	}
	return *r.Check
}

// Validation is the validation section.
type Validation struct {
	Enabled   bool // accepted for compatibility with Distribution, but has no effect
	Disabled  bool
	Manifests struct {
		URLs struct {
			Allow []string `is:"regexp"`
			Deny  []string `is:"regexp"`
		}
		Indexes struct {
			Platforms             string `is:"all|none|list"`
			PlatformList          []struct{ Architecture, OS string }
			ValidateEmptyPlatform Ignored `json:"-"`
		}
	}
}

// Metrics is the metrics section.
type Metrics struct {
	// Repositories is how many of the most used repositories get their own metric series. The
	// default is 20, and 0 disables these series.
	Repositories int
}

// Status is the status section.
type Status struct {
	// Notices lists the codes of the warnings that count as notices, such as requests-refused.
	Notices []string `is:"words"`
}

// Authority is an entry of the signatures section: a public key, CA certificates, or a Sigstore
// trusted root for verifying image signatures. It can be converted to the type signature.Source.
type Authority struct {
	Name       string   `json:",omitempty"` // the name by which PullRule.Signers refers to it
	File       string   `is:"path"`
	Timestamps string   `is:"path"`
	Issuer     string   `is:"url"`
	Identities []string `is:"words"`
}

// Policy is the policy section. Any new field in this struct needs the JSON option omitempty,
// because the members of a cluster compare hashes of the struct's JSON. Without the option, old and
// new versions of the program would compute different hashes for the same settings.
type Policy struct {
	Repository Ignored
	// Access contains the access rules. If the key is missing, no access rules apply. If the key is
	// present but has no rules, everything is denied. This field can be nil in both cases, so test
	// Settings.Policy.Access instead, which is nil only if the key is missing.
	Access []struct {
		Name         string
		Repositories []string `is:"userrepositories"`
		Pull         []string `is:"clients"`
		Push         []string `is:"clients"`
		Delete       []string `is:"clients"`
		Admin        []string `is:"clients"`
		Audit        []string `is:"clients" json:",omitempty"`
		Scan         []string `is:"clients" json:",omitempty"`
		Report       []string `is:"clients" json:",omitempty"`
		UserFrom     string   `json:",omitempty"`
	}
	Groups map[string][]string `is:"clients"`
	Robots []struct {
		Name     string
		Robots   []string      `is:"robots"`
		Managers []string      `is:"clients"`
		Expires  time.Duration `is:"age"`
	} `json:",omitempty"`
	Teams     *Teams     `json:",omitempty"`
	Pull      []PullRule `json:",omitempty"`
	Immutable []struct {
		Name         string
		Repositories []string `is:"repositories"`
		Tags         []string `is:"tags"`
		Except       []string `is:"tags"`
	}
	Quotas []struct {
		Name         string
		Repositories []string `is:"repositories"`
		Prefix       string
		Except       []string `is:"words" json:",omitempty"`
		Bytes        Size
		Tags         int
	}
	Retention []struct {
		Name         string
		Repositories []string `is:"repositories"`
		Tags         []string `is:"tags"`
		Except       []string `is:"tags"`
		Newest       int
		NewestImages int           `json:",omitempty"`
		Pushed       time.Duration `is:"age"`
		Pulled       time.Duration `is:"age"`
		Untagged     time.Duration `is:"age"`
		DigestTagged bool          `json:",omitempty"`
		Bytes        Size          `json:",omitempty"`
	}
}
