package containerd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"oras.land/oras-go/v2/registry/remote/auth"
)

const (
	// requestTimeout is long because a mirror may have to query its upstream registry.
	requestTimeout = 30 * time.Second
	maxErrorBody   = 64 << 10
)

// manifestTypes are the media types that containerd accepts.
var manifestTypes = []string{
	"application/vnd.oci.image.index.v1+json", "application/vnd.docker.distribution.manifest.list.v2+json",
	"application/vnd.oci.image.manifest.v1+json", "application/vnd.docker.distribution.manifest.v2+json",
}

// These errors are printed after the name of a mirror, as in "HOST refuses to serve the image
// without a login: ..." and `HOST responds with "text/html" instead of a manifest: ...`.
var (
	errLogin       = errors.New("refuses to serve the image without a login: containerd has no credentials for mirrors, so allow anonymous pulls")
	errNotManifest = errors.New("instead of a manifest: check that this is the address of a registry")
)

// Attempt is the result of querying one mirror.
type Attempt struct {
	Mirror string // the mirror's address
	Err    error  // why containerd cannot get the image from this mirror; nil on success
}

// Resolution describes how containerd looks for an image.
type Resolution struct {
	HostsFile string
	// Attempts lists the queried mirrors in order, and has at least one entry. Every attempt before
	// the last one has failed.
	Attempts []Attempt
	// FallsBack is true if containerd goes on to query the image's own registry.
	FallsBack bool
}

// Resolve queries the mirrors that containerd would query for an image, such as
// docker.io/library/alpine:3, until one of the mirrors has the image's manifest. It does not follow
// containerd's fallback to the image's own registry. If containerd would use no mirror, Resolve
// returns an error that says why.
func Resolve(ctx context.Context, config Config, image reference.Named) (r Resolution, err error) {
	registry := reference.Domain(image)
	if r.HostsFile, err = findHostsFile(config.HostsDirs, registry); err != nil {
		return r, err
	}
	mirrors, err := readHosts(r.HostsFile, config.Version2)
	if err != nil {
		return r, err
	}
	r.FallsBack = mirrors[len(mirrors)-1].isUpstream(registry)
	if r.FallsBack {
		mirrors = mirrors[:len(mirrors)-1]
	}
	if len(mirrors) == 0 {
		return r, fmt.Errorf(`%s names no mirror: add [host."https://mirror.example.com"]`, r.HostsFile)
	}
	for _, m := range mirrors {
		if m.url == nil {
			return r, fmt.Errorf(`%s has a host without an address: write [host."https://mirror.example.com"]`, r.HostsFile)
		}
		err := m.resolve(ctx, image)
		r.Attempts = append(r.Attempts, Attempt{strings.TrimSuffix(m.url.String(), "/v2"), err})
		// Stop after any response with status 200, even one that is not a manifest, because
		// containerd accepts such a response and queries no further host.
		if err == nil || errors.Is(err, errNotManifest) {
			r.FallsBack = false
			break
		}
	}
	return r, nil
}

// isUpstream reports whether a host is the given registry itself, rather than a mirror of that
// registry.
func (h *host) isUpstream(registry string) bool {
	if h.url == nil {
		return true
	}
	name := strings.TrimSuffix(h.url.Host, ":443")
	return name == registry || name == "docker.io" || strings.HasSuffix(name, ".docker.io")
}

// resolve requests the manifest of an image as containerd does.
func (h *host) resolve(ctx context.Context, image reference.Named) error {
	var version string
	needed := []string{"pull"}
	switch image := reference.TagNameOnly(image).(type) {
	case reference.Digested:
		version = string(image.Digest())
	case reference.Tagged:
		version, needed = image.Tag(), append(needed, "resolve")
	}
	for _, name := range needed {
		if len(h.capabilities) > 0 && !slices.Contains(h.capabilities, name) {
			return fmt.Errorf("is skipped: add %q to its capabilities", name)
		}
	}
	u := h.url.JoinPath(reference.Path(image), "manifests", version)
	if u.Host != reference.Domain(image) {
		u.RawQuery = url.Values{"ns": {reference.Domain(image)}}.Encode()
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	head, err := h.request(ctx, http.MethodHead, u)
	if err != nil {
		return explainTransportError(err)
	}
	if head.status != http.StatusOK && head.status != http.StatusNotFound {
		// Repeat the request with GET, to get a body that explains the failure. After status 405,
		// the GET may even succeed. That counts as success, because containerd also retries a 405
		// with GET.
		if get, err := h.request(ctx, http.MethodGet, u); err == nil && (get.status == head.status || head.status == http.StatusMethodNotAllowed) {
			head = get
		}
	}
	return h.explainResponse(head, reference.Domain(image))
}

// response is an HTTP response together with the first bytes of its body.
type response struct {
	status    int
	mediaType string
	body      []byte
}

// request sends a request. It includes credentials only if hosts.toml configures a header that
// contains them.
func (h *host) request(ctx context.Context, method string, u *url.URL) (r response, err error) {
	req, err := http.NewRequestWithContext(ctx, method, u.String(), http.NoBody)
	if err != nil {
		return r, err
	}
	req.Header = h.header.Clone()
	req.Header.Set("Accept", strings.Join(manifestTypes, ", "))
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: h.tls}
	defer transport.CloseIdleConnections()
	resp, err := (&auth.Client{Client: &http.Client{Transport: transport}}).Do(req)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	r.status = resp.StatusCode
	r.mediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
	// A read error is ignored, because the body only adds detail to a message.
	r.body, _ = io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	return r, nil
}

// explainResponse returns nil if containerd can use a response. Otherwise it returns an error that
// says how to fix the problem.
func (h *host) explainResponse(r response, registry string) error {
	switch {
	case r.status == http.StatusOK && slices.Contains(manifestTypes, r.mediaType):
		return nil
	case r.status == http.StatusOK:
		return fmt.Errorf("responds with %q %w", r.mediaType, errNotManifest)
	case r.status == http.StatusUnauthorized && h.header.Get("Authorization") != "":
		return errors.New("rejects the Authorization header in hosts.toml: correct it, or remove it and allow anonymous pulls")
	case r.status == http.StatusUnauthorized:
		return errLogin
	case r.status == http.StatusNotFound:
		return fmt.Errorf("does not have the image: check whether it mirrors %s, whether the image exists, and whether it needs a login", registry)
	case r.status == http.StatusBadRequest && h.url.Scheme == "http" && strings.Contains(string(r.body), "HTTPS"):
		return errors.New("expects TLS: write https:// before its name")
	}
	var body struct{ Errors []struct{ Message string } }
	reason := http.StatusText(r.status)
	if json.Unmarshal(r.body, &body) == nil && len(body.Errors) > 0 {
		reason = strings.Join(strings.Fields(body.Errors[0].Message), " ")
	}
	return fmt.Errorf("responds with status %d: %.500s", r.status, reason)
}

// explainTransportError takes the error of a request that got no response, and adds advice on how
// to fix the problem.
func explainTransportError(err error) error {
	var name x509.HostnameError
	switch {
	case errors.Is(err, auth.ErrBasicCredentialNotFound):
		return errLogin
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return errors.New(`has an untrusted certificate: set ca = "/path/to/ca.crt" in its section of hosts.toml`)
	case errors.As(err, &name):
		return fmt.Errorf("has a certificate for another name: %w", name)
	case errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, http.ErrSchemeMismatch):
		return errors.New("does not use TLS: write http:// before its name")
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	return fmt.Errorf("cannot be queried: %w", err)
}
