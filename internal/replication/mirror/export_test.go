package mirror

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"
)

// ShortenTimeouts makes a mirror time out quickly if upstream does not respond.
func (m *Mirror) ShortenTimeouts(limit time.Duration) {
	m.knownTagTimeout, m.up.StallTimeout, m.resumeTimeout, m.mismatchTTL = limit, limit, 2*limit, time.Nanosecond
	m.up.Transport().ResponseHeaderTimeout = limit
}

// RestoreMismatchTTL undoes the effect of ShortenTimeouts on mismatchTTL.
func (m *Mirror) RestoreMismatchTTL() { m.mismatchTTL = mismatchTTL }

// Wait overrides maxPartWait, which is how long clients that read a blob in several ranges wait for
// a slow download.
func (m *Mirror) Wait(limit time.Duration) { m.partWait = limit }

// ClearBackoffs lets a mirror contact upstream again immediately.
func (m *Mirror) ClearBackoffs() {
	m.up.backoffs.Clear()
	m.up.ResetLimits()
}

// ClearLastList discards the cached list of tags or referrers (see cachedList).
func (m *Mirror) ClearLastList() {
	m.lastList.mu.Lock()
	defer m.lastList.mu.Unlock()
	m.lastList.key = ""
}

// DialTo makes a mirror connect to address for every host name.
func (m *Mirror) DialTo(address string) {
	m.up.Transport().DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	m.up.Lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}
}

// SetKnownTagTimeout overrides knownTagTimeout.
func (m *Mirror) SetKnownTagTimeout(limit time.Duration) { m.knownTagTimeout = limit }

// Resolve makes the upstream's host name resolve to address.
func (m *Mirror) Resolve(address string) {
	m.up.Lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr(address)}, nil
	}
}

// Secure makes a mirror use the given TLS configuration, so that it trusts a test server. It also
// wraps each connection to that server with the given function.
func (m *Mirror) Secure(c *tls.Config, wrap func(net.Conn) net.Conn) {
	t := m.up.Transport()
	t.TLSClientConfig = c.Clone()
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return wrap(c), nil
	}
}

// Ping sets the idle time after which an HTTP/2 connection is pinged.
func (m *Mirror) Ping(limit time.Duration) {
	h := m.up.Transport().HTTP2
	h.SendPingTimeout, h.PingTimeout = limit, limit
}

// Mirrors returns the mirror of each upstream registry.
func (r *Registries) Mirrors() []*Mirror {
	list := make([]*Mirror, len(r.mirrors))
	for i, m := range r.mirrors {
		list[i] = m.Mirror
	}
	return list
}

// CanResume reports whether a failed download has kept its upload.
func (m *Mirror) CanResume(repository string, d digest.Digest) bool {
	_, ok := m.resumable.Get(blobKey(repository, d))
	return ok
}

// Disconnect closes connections that are not in use.
func (m *Mirror) Disconnect() { m.up.Close() }

// LimitDownloads sets how many blobs are fetched at the same time.
func (m *Mirror) LimitDownloads(n int64) { m.downloadSlots = semaphore.NewWeighted(n) }

// ReadBlocks refreshes the cached list of blocked images.
func (m *Mirror) ReadBlocks() { _ = m.ReadDenylist(context.Background()) }

// StoredLosses exports storedLosses.
func (m *Mirror) StoredLosses(ctx context.Context) ([]Loss, bool, error) { return m.storedLosses(ctx) }
