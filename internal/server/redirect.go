package server

import (
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/serverlog"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// listenForRedirects starts a plain HTTP server that redirects all requests to HTTPS. It listens on
// the address in http.tls.redirect, and does nothing if that key is not set.
func (s *Server) listenForRedirects() error {
	c := &s.config.HTTP
	if c.TLS.Redirect == "" || s.tls == nil {
		return nil
	}
	ln, err := net.Listen("tcp", c.TLS.Redirect)
	if err != nil {
		return listenError("http.tls.redirect", c.TLS.Redirect, err, "remove this key if another program needs the port")
	}
	s.redirects = &http.Server{
		Handler:           redirectToHTTPS(c, s.listener.Addr()),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       headerTimeout,
		WriteTimeout:      headerTimeout,
		IdleTimeout:       headerTimeout,
		ErrorLog:          serverlog.New(s.log),
	}
	go func() { s.failed <- s.redirects.Serve(ln) }()
	return nil
}

// redirectToHTTPS redirects every request to the same path at http.host. If http.host is not set,
// it uses the request's host name and the port of the TLS listener.
func redirectToHTTPS(c *config.HTTP, listener net.Addr) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		host := strings.TrimSuffix(r.Host, ":"+(&url.URL{Host: r.Host}).Port())
		if tcp, ok := listener.(*net.TCPAddr); ok && tcp.Port != 443 {
			host += ":" + strconv.Itoa(tcp.Port)
		}
		if public, err := url.Parse(c.Host); err == nil && public.Host != "" {
			host = public.Host
		}
		target := url.URL{Scheme: "https", Host: host, Path: r.URL.Path, RawPath: r.URL.RawPath, RawQuery: r.URL.RawQuery}
		http.Redirect(w, r, target.String(), http.StatusPermanentRedirect)
	}
}
