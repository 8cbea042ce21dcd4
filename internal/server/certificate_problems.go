package server

import (
	"context"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

func (s *Server) certificateProblems(context.Context) ([]problem.Problem, error) {
	switch {
	case s.tls == nil:
		return nil, nil
	case s.tls.files != nil:
		return s.tls.files.Problems(), nil
	}
	return s.tls.acme.Problems(), nil
}

// certificateNameProblems reports a certificate file that is not valid for the name in http.host.
func (s *Server) certificateNameProblems(context.Context) ([]problem.Problem, error) {
	public, err := url.Parse(s.config.HTTP.Host)
	if err != nil || public.Scheme != "https" || s.tls == nil || s.tls.files == nil {
		return nil, err
	}
	return s.tls.files.NameProblems(public.Hostname(), len(s.config.HTTP.TrustedProxies) > 0)
}
