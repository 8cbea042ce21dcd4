package ready

import (
	"context"
	"net/http"
	"path"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// staleWarning is the Warning header of a response that a cluster member has served without a
// quorum. The OCI distribution specification prescribes the warning code 299 and the agent "-".
const staleWarning = `299 - "the registry has no quorum; this response may be out of date"`

// servesStale reports whether a registry is a cluster member that may serve pulls without a quorum.
func servesStale(p *config.Parameters) bool {
	return len(p.Cluster) > 0 && (p.StaleReads == config.StaleDigests || p.StaleReads == config.StaleAll)
}

// TolerateStale returns a context that lets a cluster member read its local data without a quorum,
// if the member is configured to serve such stale reads. It is meant for startup checks and health
// checks, which must not fail merely because the quorum is missing.
func TolerateStale(ctx context.Context, p *config.Parameters) context.Context {
	if !servesStale(p) {
		return ctx
	}
	return kv.WithStaleReads(ctx, &kv.StaleReads{})
}

// WithStaleReads lets a cluster member answer pulls from its local state while it has no quorum.
func WithStaleReads(next http.Handler, p *config.Parameters) http.Handler {
	if !servesStale(p) {
		return next
	}
	all := p.StaleReads == config.StaleAll
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !mayBeStale(r, all) {
			next.ServeHTTP(w, r)
			return
		}
		response := &staleResponse{ResponseWriter: w, request: r}
		response.reads.Credentials = all
		next.ServeHTTP(response, r.WithContext(kv.WithStaleReads(r.Context(), &response.reads)))
	})
}

// mayBeStale reports whether a cluster member without a quorum may answer a request from its local
// data. It may always do so for logins and for pulls by digest. If includeTags is true, it may also
// do so for pulls by tag, and for listings of tags. Listings of referrers are further limited by
// api.Options.AllStaleReferrers.
//
// A follower registry never gets a stale answer to a pull by tag, because that answer could move
// the follower's copy of the tag back to an older image.
//
// Only the end of the URL path is examined, because the beginning depends on http.prefix and on the
// base path of a mirrored registry.
func mayBeStale(r *http.Request, includeTags bool) bool {
	p := strings.TrimSuffix(r.URL.Path, "/")
	kind, reference := path.Base(path.Dir(p)), path.Base(p)
	isFollower := r.Header.Get(images.FollowerHeader) != ""
	switch {
	case strings.HasSuffix(p, access.TokenPath):
		return true // OAuth clients log in with POST.
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return false
	case kind == "blobs" || kind == "manifests":
		return (includeTags && !isFollower) || strings.Contains(reference, ":")
	case kind == "referrers":
		return includeTags || !isFollower
	case kind == "tags":
		return includeTags
	}
	return kind != "uploads" && reference == "v2"
}

// staleResponse is an http.ResponseWriter that changes a response if a cluster member has built it
// from local data without a quorum. It adds the header staleWarning to such a response. It also
// replaces a 404 with a 503, because the rest of the cluster may have the content, and clients do
// not retry a 404.
type staleResponse struct {
	http.ResponseWriter
	request  *http.Request
	reads    kv.StaleReads
	started  bool
	replaced bool // the handler's body is discarded
}

func (w *staleResponse) WriteHeader(status int) {
	if w.started {
		return
	}
	w.started = true
	switch cause := w.reads.Used(); {
	case cause == nil:
	case status == http.StatusNotFound:
		w.replaced = true
		api.Unavailable(cause.Error()+", and this machine does not have the content", nil).ServeHTTP(w.ResponseWriter, w.request)
		return
	default:
		w.Header().Add("Warning", staleWarning)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *staleResponse) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	if w.replaced {
		return len(p), nil
	}
	return w.ResponseWriter.Write(p)
}

// CanSend implements sendfile.Sender.
func (w *staleResponse) CanSend() bool { return sendfile.SenderOf(w.ResponseWriter) != nil }

// Send implements sendfile.Sender.
func (w *staleResponse) Send(p *sendfile.Piece) (int64, error) {
	w.WriteHeader(http.StatusOK)
	if w.replaced {
		return 0, sendfile.ErrDeclined
	}
	return w.ResponseWriter.(sendfile.Sender).Send(p)
}

// Unwrap returns the underlying ResponseWriter, so that http.ResponseController can reach it.
func (w *staleResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }
