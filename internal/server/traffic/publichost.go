package traffic

import (
	"context"
	"net/http"
	"net/url"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

var hostUnused = problem.Define("config-host-unreachable", problem.Warning)

// publicHost is an observer that notices a wrong http.host. The registry sends clients to that URL
// to continue an upload, so they fail without causing an error here.
type publicHost struct {
	host string // the host and port in http.host
	// isRight is true once a request has arrived for that host, or has continued an upload.
	isRight   atomic.Bool
	abandoned *failure.Table // the uploads that were started until then
}

func newPublicHost(c *config.Config) *publicHost {
	p := &publicHost{abandoned: failure.NewTable(failure.DefaultLimits)}
	if public, err := url.Parse(c.HTTP.Host); err == nil && !c.HTTP.RelativeURLs {
		p.host = public.Host
	}
	p.isRight.Store(p.host == "")
	return p
}

func (p *publicHost) Begun(x *observe.Exchange) {
	if p.isRight.Load() {
		return
	}
	continuesUpload := x.Route == "upload" && (x.Request.Method == http.MethodPatch || x.Request.Method == http.MethodPut)
	if continuesUpload || x.Request.Host == p.host {
		p.isRight.Store(true)
	}
}

func (p *publicHost) Ended(x *observe.Exchange) {
	if !p.isRight.Load() && x.Route == "uploads" && x.Status == http.StatusAccepted {
		p.abandoned.Fail(failure.Failure{})
	}
}

func (w *Watcher) publicHostProblems(context.Context) ([]problem.Problem, error) {
	entries := w.publicHost.abandoned.Entries()
	if w.publicHost.isRight.Load() || len(entries) == 0 || !entries[0].IsPersistent {
		return nil, nil
	}
	return []problem.Problem{hostUnused.New("Clients start uploads, but none has ever arrived at "+w.publicHost.host+" to continue one"+entries[0].DescribeCount(),
		"Make that address lead to this registry, or correct http.host and restart the registry.")}, nil
}
