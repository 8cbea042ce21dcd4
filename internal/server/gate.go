package server

import (
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// check returns the reason why the registry currently refuses a request, or nil
// to allow it.
type check func(r *http.Request) *api.Problem

// gate passes a request to next if all checks allow it. Otherwise it responds
// with the first refusal.
func gate(next http.Handler, checks ...check) http.Handler {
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
