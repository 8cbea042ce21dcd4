package pages

import (
	"context"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
)

// cacheSessions hides the repositories that a cache withholds, because the pages read the storage
// directly. Administrators still see them, so that they can delete them.
type cacheSessions struct {
	*login.Sessions
	withholds func(ctx context.Context, repository string) bool
}

func (s cacheSessions) Viewer(r *http.Request) *access.Viewer {
	v := s.Sessions.Viewer(r)
	if may := v.May; !v.MayAdminister() {
		v.May = func(action, repository string) bool {
			return may(action, repository) && !s.withholds(r.Context(), repository)
		}
	}
	return v
}
