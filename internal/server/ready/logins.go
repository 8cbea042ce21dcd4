package ready

import (
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

const lacksLogins = "another registry has added logins to this store, but this one has none"

// SetLacksLogins closes a registry without logins for the rest of its run, because its store has
// got logins.
func (r *Readiness) SetLacksLogins() { r.lacksLogins.Store(true) }

// RequireLogins refuses every request after SetLacksLogins.
func (r *Readiness) RequireLogins(*http.Request) *api.Problem {
	if r.lacksLogins.Load() {
		return api.Unavailable(lacksLogins+": restart it with the same logins", nil)
	}
	return nil
}
