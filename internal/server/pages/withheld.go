package pages

import (
	"context"
	"net/http"
	"sync"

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
	if v.MayAdminister() {
		return v
	}
	var answers sync.Map // A page asks many times, and each answer can cost a read.
	withholds := func(repository string) bool {
		answer, ok := answers.Load(repository)
		if !ok {
			answer = s.withholds(r.Context(), repository)
			answers.Store(repository, answer)
		}
		return answer.(bool)
	}
	may := v.May
	v.May = func(action, repository string) bool { return may(action, repository) && !withholds(repository) }
	return v
}
