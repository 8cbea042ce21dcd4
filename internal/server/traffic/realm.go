package traffic

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// realmFile is the file in the data directory that holds the last http.host that clients reached.
const realmFile = "reached-host"

// realm is an observer that notices when clients cannot reach the token endpoint at http.host. They
// get a challenge and then stay away, as health checks and crawlers do too.
type realm struct {
	public     *url.URL       // http.host; nil unless clients are sent there to log in
	file       string         // the path of realmFile; "" without a data directory
	former     string         // the content of that file at the start
	isReached  atomic.Bool    // a client has ever arrived at public
	challenges *failure.Table // the challenges that were sent since a client last arrived there
}

func newRealm(s *config.Settings, public *url.URL) *realm {
	r := &realm{challenges: failure.NewTable(failure.DefaultLimits)}
	if public == nil || s.Policy.Access == nil || s.Config.Auth.Token != nil {
		return r
	}
	r.public = public
	if dir := s.Storage.Embedded; dir != "" {
		r.file = filepath.Join(dir, realmFile)
		former, _ := os.ReadFile(r.file) // The file is missing until the first login.
		r.former = string(former)
	}
	r.isReached.Store(r.former == public.Host)
	return r
}

func (r *realm) Begun(x *observe.Exchange) {
	// The registry's own test does not show that clients can reach the address.
	if r.public == nil || !r.hasArrived(x) || x.Request.Header.Get("Authorization") == testLogin {
		return
	}
	if !r.challenges.IsEmpty() {
		r.challenges.Clear()
	}
	if !r.isReached.Load() && !r.isReached.Swap(true) && r.file != "" {
		_ = os.WriteFile(r.file, []byte(r.public.Host), 0o644) // Without it, the next start checks again.
	}
}

// hasArrived reports whether a request has come through the public address. A proxy may rewrite the
// host, so any request for a token counts too.
func (r *realm) hasArrived(x *observe.Exchange) bool {
	return x.Request.Host == r.public.Host || strings.HasSuffix(x.Request.URL.Path, access.TokenPath)
}

func (r *realm) Ended(x *observe.Exchange) {
	if r.public == nil || x.Status != http.StatusUnauthorized || r.hasArrived(x) {
		return
	}
	if !r.isReached.Load() || needsLogin(x) {
		r.challenges.Fail(failure.Failure{})
	}
}

// needsLogin reports whether a challenged client is about to log in, unlike a health check. Docker
// and Podman ask for /v2/ first, as health checks do.
func needsLogin(x *observe.Exchange) bool {
	agent := x.Request.UserAgent()
	isEngine := strings.HasPrefix(agent, "docker/") || strings.HasPrefix(agent, "containers/")
	return x.Request.Header.Get("Authorization") == "" && (x.Repository != "" || isEngine)
}

// problems reports challenges that no client follows. Anybody can cause those, so they are only a
// notice, unless the registry cannot connect to http.host either.
func (r *realm) problems(ctx context.Context) ([]problem.Problem, error) {
	entries := r.challenges.Entries()
	if len(entries) == 0 || !entries[0].IsPersistent {
		return nil, nil
	}
	cause := "Clients are sent to " + r.public.Host + " to log in, but none has arrived there" + entries[0].DescribeCount()
	const remedy = "Make that address lead to this registry, or correct http.host and restart the registry."
	if canConnect(ctx, r.public) {
		if r.isReached.Load() {
			return nil, nil
		}
		return []problem.Problem{hostUnused.New(cause, remedy).AsNotice()}, nil
	}
	cause += ". The registry cannot connect to it either"
	if r.former != "" && !r.isReached.Load() {
		cause += ". Logins last worked at " + r.former
	}
	return []problem.Problem{hostUnused.New(cause, remedy).Dismissible(r.public.Host)}, nil
}

func canConnect(ctx context.Context, to *url.URL) bool {
	dialer := net.Dialer{Timeout: login.TokenServerTimeout}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(to.Hostname(), cmp.Or(to.Port(), to.Scheme)))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
