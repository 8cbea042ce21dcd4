package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// NewNode returns a client with small buffers, so that one process can run thousands of them.
func NewNode(base string, conf *tls.Config) *Client {
	const connections = 1000 // Idle connections stay open, so that a stall causes its handshakes only once.
	transport := &http.Transport{TLSClientConfig: conf, MaxConnsPerHost: connections, MaxIdleConnsPerHost: connections, DisableCompression: true}
	return &Client{base: base, http: &http.Client{Transport: transport}, bufferSize: tlsRecord}
}

// ConnectFrom sets the local address of a client from NewNode. It must be called before the first
// request.
func (c *Client) ConnectFrom(ip net.IP) {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: ip}}
	c.http.Transport.(*http.Transport).DialContext = dialer.DialContext
}

// OnHandshake makes the client report the duration of each TLS handshake. It must be called before
// the first request. The calls of report can be concurrent.
func (c *Client) OnHandshake(report func(took time.Duration)) { c.onHandshake = report }

// traceHandshakes returns the context for one request.
func (c *Client) traceHandshakes(ctx context.Context) context.Context {
	if c.onHandshake == nil {
		return ctx
	}
	var began atomic.Pointer[time.Time] // A retry can begin a second handshake meanwhile.
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: func() { began.Store(new(time.Now())) },
		TLSHandshakeDone:  func(tls.ConnectionState, error) { c.onHandshake(time.Since(*began.Load())) },
	})
}

// PullParallel pulls an image as docker and containerd do: three blobs at a time.
func (c *Client) PullParallel(ctx context.Context, repo, tag string, i *Image) error {
	if err := c.HeadManifest(ctx, repo, tag, i); err != nil {
		return err
	}
	if err := c.GetManifest(ctx, repo, i.Manifest.Digest, i); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(3)
	for _, b := range i.blobs() {
		g.Go(func() error { return c.PullBlob(ctx, repo, b) })
	}
	return g.Wait()
}

// PullSlowly reads a blob at the given rate until ctx ends, which is not an error. It calls started
// once the response has begun or the request has failed.
func (c *Client) PullSlowly(ctx context.Context, repo string, b *Blob, bytesPerSecond int64, started func()) error {
	resp, err := c.do(ctx, request{method: http.MethodGet, path: blobPath(repo, b.Digest), wants: []int{http.StatusOK}})
	started()
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	const readsPerSecond = 10
	ticks := time.NewTicker(time.Second / readsPerSecond)
	defer ticks.Stop()
	for {
		select {
		case <-ticks.C:
		case <-ctx.Done():
			return nil
		}
		_, err := io.CopyN(io.Discard, resp.Body, bytesPerSecond/readsPerSecond)
		if ctx.Err() != nil || errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("slow pull: %w", err)
		}
	}
}

// Ready sends a readiness probe to this project's registry, or requests /v2/ from another one.
func (c *Client) Ready(ctx context.Context) error {
	resp, err := c.call(ctx, request{method: http.MethodGet, path: "/readyz", wants: []int{http.StatusOK, http.StatusNotFound}})
	if err == nil && resp.StatusCode == http.StatusNotFound {
		_, err = c.call(ctx, request{method: http.MethodGet, path: "/v2/", wants: []int{http.StatusOK}})
	}
	return err
}
