package oidc

import (
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

const (
	// requestTimeout is the timeout for one HTTP request to an issuer.
	requestTimeout = 10 * time.Second
	// maxResponse is the maximum size in bytes of a response from an issuer.
	maxResponse = 1 << 20
	// keysLifetime is how long an issuer's keys are used before they are fetched again. If fetching
	// fails, the old keys stay in use.
	keysLifetime = time.Hour
	// minRequestInterval is the minimum time between two requests for an issuer's keys. It protects
	// the issuer from a flood of requests when clients send tokens with unknown key IDs.
	minRequestInterval = 5 * time.Second
)

// provider reads and caches the keys and endpoints of an issuer.
type provider struct {
	url      string
	jwks     string // file or URL of the key set; empty if it is found by discovery
	client   *http.Client
	now      func() time.Time
	log      *slog.Logger
	ctx      context.Context // canceled when the Source is closed
	requests *sync.WaitGroup
	cache    func() Cache

	mu sync.Mutex
	// known is the issuer's most recent metadata, or nil if none has been obtained yet.
	known     *metadata
	err       error         // the error of the last fetch of the metadata
	outage    Outage        // the failed fetches since the last successful one
	requested time.Time     // when the last fetch of the metadata began
	done      chan struct{} // closed when the running fetch ends; nil if no fetch is running
}

// metadata is the configuration and the keys of an issuer.
type metadata struct {
	*oidc.Provider
	at     time.Time
	set    []byte // the keys as JSON Web Key Set
	keys   []crypto.PublicKey
	keyIDs map[string]bool
}

// get returns the issuer's metadata. It first fetches the metadata if none is cached yet, or if
// keyID names an unknown key.
func (p *provider) get(ctx context.Context, keyID string) (*metadata, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Wait for up to two fetches. A fetch that was already running may have started before the
	// issuer published the key, and a second fetch is then needed.
	for range 2 {
		underWay := p.done != nil
		missing := p.known == nil || keyID != "" && !p.known.keyIDs[keyID]
		now := p.now()
		if missing || now.Sub(p.known.at) >= keysLifetime {
			p.startRefresh(now)
		}
		if !missing || p.done == nil {
			break
		}
		if err := p.wait(ctx, p.done); err != nil {
			return nil, err
		}
		if !underWay {
			break
		}
	}
	if p.known == nil {
		return nil, p.err
	}
	return p.known, nil
}

// startRefresh fetches the metadata in the background, unless a fetch is running or has begun
// within minRequestInterval. The caller must hold p.mu.
func (p *provider) startRefresh(now time.Time) {
	if p.done == nil && now.Sub(p.requested).Abs() >= minRequestInterval {
		p.requested, p.done = now, make(chan struct{})
		p.requests.Go(func() { p.refresh(now) })
	}
}

// wait waits until done is closed or ctx ends. The caller must hold p.mu, which wait releases while
// it is blocked.
func (p *provider) wait(ctx context.Context, done chan struct{}) error {
	p.mu.Unlock()
	defer p.mu.Lock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// refresh fetches the metadata, and keeps the old metadata if that fails.
func (p *provider) refresh(now time.Time) {
	ctx, cancel := context.WithTimeout(oidc.ClientContext(p.ctx, p.client), 2*requestTimeout)
	defer cancel()
	d, err := discover(ctx, p.client, p.url, p.jwks)
	if err == nil {
		d.at = now
		p.save(ctx, d)
	} else {
		err = &unavailableError{p.url, err.Error()}
		p.log.Warn("cannot read the keys of an issuer; keeping the known ones", "error", err)
		d = p.load()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
	p.outage = p.outage.after(now, err)
	if d != nil && (p.known == nil || d.at.After(p.known.at)) {
		p.known = d
	}
	close(p.done)
	p.done = nil
}

// unavailableError means that an issuer is currently unusable. Package api calls the error's
// Failure method to build the HTTP response.
type unavailableError struct {
	issuer string
	reason string // why the issuer is unusable; may contain an entire error page
}

func (e *unavailableError) Error() string {
	return "issuer " + e.issuer + ": " + clip.Line(e.reason, maxQuoted)
}

// Failure returns the HTTP status, the message, and the Retry-After value to send to the client.
func (e *unavailableError) Failure() (status int, message, retryAfter string) {
	return http.StatusServiceUnavailable, "the issuer of this login is unavailable: try again later", "10"
}

// maxQuoted limits how many bytes of a foreign text a message repeats.
const maxQuoted = 300

// discover reads an issuer's public keys from the file or URL jwks. If jwks is empty, it takes the
// URL of the keys from the issuer's OpenID Connect discovery document.
func discover(ctx context.Context, client *http.Client, url, jwks string) (*metadata, error) {
	if jwks != "" {
		return readKeys(ctx, client, (&oidc.ProviderConfig{IssuerURL: url}).NewProvider(ctx), jwks)
	}
	found, err := oidc.NewProvider(ctx, url)
	if err != nil {
		return nil, err
	}
	var more struct {
		Keys string `json:"jwks_uri"`
	}
	if err := found.Claims(&more); err != nil {
		return nil, err
	}
	// readKeys treats a location that is not a URL as a file name. Refuse such a location, so that
	// an issuer cannot make the registry read a local file.
	if !strings.Contains(more.Keys, "://") {
		return nil, fmt.Errorf("jwks_uri in the issuer's configuration is not a URL: %q", clip.Line(more.Keys, maxQuoted))
	}
	return readKeys(ctx, client, found, more.Keys)
}

// readKeys reads an issuer's JSON Web Key Set from a URL or a file. Callers may pass the path of a
// file only if it was configured in Issuer.JWKS.
func readKeys(ctx context.Context, client *http.Client, of *oidc.Provider, from string) (*metadata, error) {
	var text []byte
	var err error
	if strings.Contains(from, "://") {
		text, err = get(ctx, client, from)
	} else {
		text, err = credentials.ReadText(from)
	}
	if err != nil {
		return nil, err
	}
	d, err := newMetadata(of, text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", from, err)
	}
	return d, nil
}

func get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// CheckKeys returns an error unless the file contains a JSON Web Key Set that can be used for
// Issuer.JWKS.
func CheckKeys(file string) error {
	_, err := readKeys(context.Background(), nil, nil, file)
	return err
}

// newMetadata parses a JSON Web Key Set. It skips keys of unknown types (RFC 7517, 5), and keys
// that are not meant for signatures.
func newMetadata(of *oidc.Provider, text []byte) (*metadata, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, err
	}
	d := &metadata{Provider: of, set: text, keyIDs: make(map[string]bool)}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) != nil || !key.Valid() || !key.IsPublic() || key.Use == "enc" {
			continue
		}
		d.keys = append(d.keys, key.Key)
		d.keyIDs[key.KeyID] = true
	}
	if len(d.keys) == 0 {
		return nil, errors.New("the key set has no signing key")
	}
	return d, nil
}
