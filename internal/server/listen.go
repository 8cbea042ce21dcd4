package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"time"

	"github.com/distribution/distribution/v3/registry/listener"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/base/container"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/cork"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/h2flow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

// protocols returns the HTTP versions to serve.
func protocols(c *config.Config, hasTLS bool) *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(!c.HTTP.HTTP2.Disabled)
	p.SetUnencryptedHTTP2(c.HTTP.H2C.Enabled && !hasTLS)
	return p
}

// applicationProtocols returns the protocols for the TLS handshake (ALPN), in order of preference.
// HTTP/1.1 comes first, because its pushes need less memory and are faster over links with high
// latency. The reason is that each layer gets its own TCP connection, whereas with HTTP/2 all
// layers share one flow-control window. A client that offers only HTTP/2 still gets HTTP/2.
func applicationProtocols(c *config.Config) []string {
	if c.HTTP.HTTP2.Disabled {
		return []string{"http/1.1"}
	}
	return []string{"http/1.1", "h2"}
}

// listen listens on http.addr, with TLS unless t is nil. If the service manager has passed a
// socket, that socket is used instead of http.addr.
func listen(s *config.Settings, t *certs.TLS) (net.Listener, error) {
	ln, err := passedListener(s)
	if err != nil {
		return nil, err
	}
	if ln == nil {
		h := &s.Config.HTTP
		if err := exposure.CheckAddress(s, h.Net, h.Addr); err != nil {
			return nil, err
		}
		if ln, err = listener.NewListener(h.Net, h.Addr); err != nil {
			return nil, listenError("http.addr", h.Addr, err, "choose another address with --listen or http.addr")
		}
	}
	ln = cork.Listener(ln)
	if t != nil {
		ln = tls.NewListener(ln, t.Config)
	}
	return ln, nil
}

// passedListener returns the socket that the service manager has passed, or nil.
func passedListener(s *config.Settings) (net.Listener, error) {
	ln, err := systemd.Listener()
	if ln == nil {
		return nil, err
	}
	if err := exposure.CheckAddress(s, ln.Addr().Network(), ln.Addr().String()); err != nil {
		_ = ln.Close() // It has served nothing.
		return nil, err
	}
	return ln, nil
}

// listenError returns the error for a failure to listen on an address. The message names the
// configuration key that holds the address, and suggests a remedy.
func listenError(key, address string, err error, remedy string) error {
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Net == "tcp" && errors.Is(err, fs.ErrPermission) {
		allow := `run as root or use "setcap cap_net_bind_service=+ep PROGRAM"`
		if container.Inside() {
			allow = "start the container with the sysctl net.ipv4.ip_unprivileged_port_start=0"
		}
		remedy = "for a port below 1024, " + allow + ", or " + remedy
	}
	return fmt.Errorf("%s: cannot listen on %s: %w; %s", key, address, err, remedy)
}

// awaitHandshake delays the expensive part of a TLS handshake until its turn, so that a burst of
// new connections does not delay the requests on existing ones. It leaves the configuration as it
// is.
func awaitHandshake(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	bulk.AwaitHandshake(hello.Context(), hello.ServerName)
	// The deadline is for clients that stall, so the wait must not count against it.
	return nil, hello.Conn.SetDeadline(time.Now().Add(headerTimeout))
}

// listen starts the HTTP servers. Until Run is called, s.starting handles their requests.
func (s *Server) listen(onBadCertificate func()) error {
	// If another registry process is already running with this configuration, both the data
	// directory and the address are in use. Check the directory first, because its error is more
	// helpful. A replacement for Distribution waits for the directory instead.
	replacesDistribution := s.settings.DistributionRoot != ""
	if err := backend.InUse(s.settings.Storage); err != nil && !replacesDistribution {
		return err
	}
	base := &tls.Config{NextProtos: applicationProtocols(s.config), GetConfigForClient: awaitHandshake}
	var err error
	if s.tls, err = certs.LoadTLS(s.config, base, failure.Uncounted(s.log)); err != nil {
		return err
	}
	if s.listener, err = listen(s.settings, s.tls); err != nil {
		return err
	}
	if err := s.listenForRedirects(); err != nil {
		return err
	}
	if s.debug, err = s.newDebugServer(); err != nil {
		return err
	}
	if s.scheduler, err = bulk.New(); err != nil {
		return err
	}
	s.bursts = newBurstPacer()
	s.starting = boot.NewProgress(s.settings.Storage.WithDefaults().Groups, s.log)
	if replacesDistribution {
		s.starting.PassProbes("/", "/debug/health")
	}
	s.http = &http.Server{
		Handler:           cork.Handler(s.starting.Handler(func() http.Handler { return s.handler })),
		ConnContext:       s.connContext,
		Protocols:         protocols(s.config, s.tls != nil),
		ReadHeaderTimeout: headerTimeout,
		MaxHeaderBytes:    api.MaxHeaderBytes,
		IdleTimeout:       idleTimeout,
		ErrorLog:          observe.ServerLog(s.log, onBadCertificate),
	}
	go func() { s.failed <- h2flow.Serve(s.http, s.listener) }()
	if s.tls != nil && s.tls.ACME != nil {
		s.stopRenewals = s.tls.ACME.Start()
	}
	if s.debug != nil {
		guarded := s.debug.http.Handler
		s.debug.http.Handler = s.starting.Handler(func() http.Handler { return guarded })
		go func() { s.failed <- s.debug.serve() }()
	}
	return nil
}

// listeningMessage returns the log message of Distribution that k3d and Testcontainers wait for.
func (s *Server) listeningMessage() string {
	message := "listening on " + s.listener.Addr().String()
	if s.tls != nil {
		message += ", tls"
	}
	return message
}

func (s *Server) connContext(ctx context.Context, conn net.Conn) context.Context {
	var client string // A Unix socket has no address.
	if tcp, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		client = tcp.IP.String()
	}
	if s.tls == nil {
		ctx = s.bursts.attach(ctx, client)
	}
	return s.scheduler.Attach(cork.Attach(ctx, conn), client)
}
