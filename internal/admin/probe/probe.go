package probe

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// Options describe a probe.
type Options struct {
	Repository, Tag string
	// User and Password are the login. Without a password, the probe is anonymous.
	User, Password string
	// ReadOnly pulls whichever image has the tag, and pushes nothing.
	ReadOnly bool
}

// Report is the outcome of a probe.
type Report struct {
	OK bool `json:"ok"`
	// Steps lists the steps that have run, including a failed one.
	Steps []Step `json:"steps"`
	// Failed names the step that has failed with Error. Cause is the likely reason, with its
	// remedy.
	Failed string `json:"failed,omitempty"`
	Error  string `json:"error,omitempty"`
	Cause  string `json:"cause,omitempty"`
}

// Step is a step that has run.
type Step struct {
	Name    string  `json:"name"`
	Seconds float64 `json:"seconds"`
}

var (
	errTokenRefused = errors.New("the registry refuses the token that was just issued")
	errForeignImage = errors.New("the tag belongs to an image that no probe has pushed")
	errStaleTag     = errors.New("the tag does not point to the image that was just pushed")
	errCorrupt      = errors.New("the content does not match its digest")
)

// run holds what the steps of a probe pass to each other.
type run struct {
	*Client
	Options
	tokenServer *TokenServer    // nil unless the registry wants a bearer token
	pushed      document        // the manifest to which the probe moves the tag
	blobs       []v1.Descriptor // the blobs of the pulled image
}

// Run probes the registry at base. A step fails if ctx ends.
func Run(ctx context.Context, base *url.URL, transport http.RoundTripper, opt Options) (report Report) {
	r := &run{Client: NewClient(base, transport), Options: opt}
	r.followsRedirects = true
	for _, step := range []struct {
		name   string
		run    func(context.Context) error
		isPush bool
	}{
		{name: "connect", run: r.connect},
		{name: "login", run: r.logIn},
		{name: "resolve", run: r.chooseImage, isPush: true},
		{name: "upload", run: r.uploadBlobs, isPush: true},
		{name: "tag", run: r.moveTag, isPush: true},
		{name: "pull", run: r.pullManifest},
		{name: "download", run: r.downloadBlobs},
	} {
		if step.isPush && opt.ReadOnly {
			continue
		}
		began := time.Now()
		err := step.run(ctx)
		report.Steps = append(report.Steps, Step{step.name, time.Since(began).Seconds()})
		if err != nil {
			report.Failed = step.name
			report.Error = err.Error()
			report.Cause = likelyCause(step.name, err)
			return report
		}
	}
	report.OK = true
	return report
}

// IsLoginRefused reports whether the registry at base answers a login, as "docker login" sends it,
// with status 401.
func IsLoginRefused(ctx context.Context, base *url.URL, transport http.RoundTripper, user, password string) bool {
	r := &run{Client: NewClient(base, transport), Options: Options{User: user, Password: password}}
	return r.connect(ctx) == nil && StatusOf(r.authorize(ctx)) == http.StatusUnauthorized
}

func (r *run) url(kind, reference string) *url.URL {
	return r.base.JoinPath("v2", r.Repository, kind, reference)
}

func (r *run) connect(ctx context.Context) error {
	err := r.Ping(ctx)
	if refusal, ok := errors.AsType[*ResponseError](err); ok && refusal.Status == http.StatusUnauthorized {
		r.tokenServer = tokenServerOf(refusal.challenge)
		return nil
	}
	return err
}

func (r *run) logIn(ctx context.Context) error {
	scope := "repository:" + r.Repository + ":pull"
	if !r.ReadOnly {
		scope += ",push"
	}
	return r.authorize(ctx, scope)
}

func (r *run) authorize(ctx context.Context, scopes ...string) error {
	if r.Password != "" {
		r.Authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(r.User+":"+r.Password))
	}
	if r.tokenServer == nil {
		return r.Ping(ctx)
	}
	token, err := r.Token(ctx, *r.tokenServer, scopes...)
	if err != nil {
		return err
	}
	r.Authorization = "Bearer " + token
	err = r.Ping(ctx)
	if StatusOf(err) == http.StatusUnauthorized {
		return errTokenRefused
	}
	return err
}

// chooseImage selects the fixed image to which the tag does not point.
func (r *run) chooseImage(ctx context.Context) error {
	manifests := fixedImages().manifests
	_, current, err := r.manifest(ctx, r.Tag)
	switch {
	case StatusOf(err) == http.StatusNotFound, current == manifests[1].digest:
		r.pushed = manifests[0]
	case current == manifests[0].digest:
		r.pushed = manifests[1]
	case err != nil:
		return err
	default:
		return errForeignImage
	}
	return nil
}

// uploadBlobs uploads as Docker does, but without asking whether the registry has the blobs.
func (r *run) uploadBlobs(ctx context.Context) error {
	for _, blob := range []document{fixedImages().layer, fixedImages().config} {
		location, err := r.write(ctx, http.MethodPost, r.url("blobs", "uploads/"), document{})
		if err != nil {
			return err
		}
		blob.mediaType = "application/octet-stream"
		location, err = r.write(ctx, http.MethodPatch, location, blob)
		if err != nil {
			return err
		}
		query := location.Query()
		query.Set("digest", blob.digest.String())
		location.RawQuery = query.Encode()
		if _, err := r.write(ctx, http.MethodPut, location, document{}); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) moveTag(ctx context.Context) error {
	_, err := r.write(ctx, http.MethodPut, r.url("manifests", r.Tag), r.pushed)
	return err
}

// write sends a request of a push, and returns the Location of its response.
func (r *run) write(ctx context.Context, method string, target *url.URL, body document) (*url.URL, error) {
	response, err := r.send(ctx, method, target, body)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	location, err := response.Location()
	if err != nil {
		return nil, errNotRegistry
	}
	return location, nil
}

// pullManifest pulls the tag. Of an index, it pulls the first image.
func (r *run) pullManifest(ctx context.Context) error {
	m, pulled, err := r.manifest(ctx, r.Tag)
	if !r.ReadOnly && (err == nil && pulled != r.pushed.digest || StatusOf(err) == http.StatusNotFound) {
		return errStaleTag
	}
	for err == nil && len(m.Manifests) > 0 {
		m, _, err = r.manifest(ctx, m.Manifests[0].Digest.String())
	}
	r.blobs = append(m.Layers, m.Config)
	return err
}

// manifest holds the references of an image or an index.
type manifest struct {
	Config            v1.Descriptor
	Layers, Manifests []v1.Descriptor
}

func (r *run) manifest(ctx context.Context, reference string) (m manifest, _ digest.Digest, _ error) {
	content, header, err := r.get(ctx, r.url("manifests", reference))
	if err != nil {
		return m, "", err
	}
	for _, claim := range []string{reference, header.Get("Docker-Content-Digest")} {
		if want, err := digest.Parse(claim); err == nil && want.Algorithm().FromBytes(content) != want {
			return m, "", errCorrupt
		}
	}
	if json.Unmarshal(content, &m) != nil {
		return m, "", errNotRegistry
	}
	return m, digest.FromBytes(content), nil
}

func (r *run) downloadBlobs(ctx context.Context) error {
	for _, blob := range r.blobs {
		if err := r.download(ctx, blob); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) download(ctx context.Context, blob v1.Descriptor) error {
	if blob.Digest.Validate() != nil {
		return errNotRegistry
	}
	response, err := r.send(ctx, http.MethodGet, r.url("blobs", blob.Digest.String()), document{})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	verifier := blob.Digest.Verifier()
	received, err := io.Copy(verifier, io.LimitReader(response.Body, blob.Size+1))
	if err == nil && !verifier.Verified() {
		err = errCorrupt
	}
	if err != nil {
		return fmt.Errorf("received %d of %d bytes: %w", received, blob.Size, err)
	}
	return nil
}
