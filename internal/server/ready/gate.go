package ready

import (
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// Check is a function that returns the reason why the registry currently refuses a request, or nil
// to allow the request.
type Check func(r *http.Request) *api.Problem

// Gate returns a handler that runs the checks on each request. It responds with the first refusal,
// or calls next if all checks allow the request.
func Gate(next http.Handler, checks ...Check) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, refuse := range checks {
			if problem := refuse(r); problem != nil {
				problem.ServeHTTP(w, r)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
