package oidc

import (
	"context"
	"time"
)

// Outage describes consecutive failures to read the keys of an issuer.
type Outage struct {
	Issuer      string    // the Issuer.Name
	First, Last time.Time // when the first and the last failed attempt began
	Err         error     // the error of the last attempt; it has no text from clients
}

// after returns the state after an attempt that began at the given time, and has ended with err.
func (o Outage) after(began time.Time, err error) Outage {
	switch {
	case err == nil:
		return Outage{}
	case o.Err == nil:
		return Outage{First: began, Last: began, Err: err}
	}
	return Outage{First: o.First, Last: began, Err: err}
}

// Outages returns the issuers whose keys could not be read at the last attempt. It first tries
// these issuers again, so that an outage ends without a login, and waits for them until ctx ends.
// It contacts no other issuer.
func (s *Source) Outages(ctx context.Context) (list []Outage) {
	for _, i := range s.issuers {
		i.provider.retry()
	}
	for _, i := range s.issuers {
		if o := i.provider.awaitOutage(ctx); o.Err != nil {
			o.Issuer = i.Name
			list = append(list, o)
		}
	}
	return list
}

// retry starts another fetch if the last one has failed.
func (p *provider) retry() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		p.startRefresh(p.now())
	}
}

// awaitOutage returns the current outage, once a running retry has finished or ctx has ended.
func (p *provider) awaitOutage(ctx context.Context) Outage {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil && p.done != nil {
		_ = p.wait(ctx, p.done) // If the retry is slow, the previous result still applies.
	}
	return p.outage
}
