package oidc

import (
	"bytes"
	"context"
	"encoding/json"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
)

// Cache stores the configuration and keys of issuers, so that a registry can start while an issuer
// is down. All registries of a cluster share the cache.
type Cache interface {
	// Load returns what was last saved for an issuer, or nil.
	Load(ctx context.Context, issuer string) ([]byte, error)
	Save(ctx context.Context, issuer string, description []byte) error
}

const (
	// savedLifetime limits how long cached keys are used, so that a revoked key is not trusted
	// forever.
	savedLifetime = 7 * 24 * time.Hour
	// saveInterval is how often an issuer's keys are written to the Cache again if they have not
	// changed, so that the entry does not reach savedLifetime.
	saveInterval = 24 * time.Hour
)

// saved is an entry of a Cache, in JSON.
type saved struct {
	At       time.Time           `json:"at"`
	Provider oidc.ProviderConfig `json:"provider"`
	Keys     json.RawMessage     `json:"keys"` // JSON Web Key Set
}

// save writes an issuer's metadata to the Cache if the keys have changed, or if the cached copy is
// older than saveInterval. It returns no error, and only logs a failed write.
func (p *provider) save(ctx context.Context, d *metadata) {
	m := p.cache()
	// Do not cache keys that come from the Issuer.JWKS setting. The cache is indexed by the
	// issuer's URL, and another configured issuer with the same URL may use different keys.
	if m == nil || p.jwks != "" {
		return
	}
	next := saved{At: d.at}
	var keys bytes.Buffer
	err := d.Claims(&next.Provider)
	if err == nil {
		err = json.Compact(&keys, d.set)
	}
	next.Keys = keys.Bytes()
	if last := p.loadSaved(ctx, m); err != nil || last != nil && bytes.Equal(last.Keys, next.Keys) && d.at.Sub(last.At) < saveInterval {
		return
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = m.Save(ctx, p.url, text)
	}
	if err != nil {
		p.log.Warn("cannot cache the keys of an issuer; will try again", "error", err)
	}
}

func (p *provider) loadSaved(ctx context.Context, m Cache) *saved {
	text, err := m.Load(ctx, p.url)
	var last saved
	if err != nil || text == nil || json.Unmarshal(text, &last) != nil {
		return nil
	}
	return &last
}

// load returns the issuer's metadata from the Cache, or nil if there is no usable entry.
func (p *provider) load() *metadata {
	m := p.cache()
	if m == nil || p.jwks != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(oidc.ClientContext(p.ctx, p.client), requestTimeout)
	defer cancel()
	last := p.loadSaved(ctx, m)
	if last == nil || last.Provider.IssuerURL != p.url || p.now().Sub(last.At) >= savedLifetime {
		return nil
	}
	d, err := newMetadata(last.Provider.NewProvider(ctx), last.Keys)
	if err != nil {
		return nil
	}
	d.at = last.At
	return d
}
