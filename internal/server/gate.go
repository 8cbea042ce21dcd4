package server

import (
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// check returns why the registry refuses a request in its present state; nil if it
// does not.
type check func(r *http.Request) *api.Problem

// gate passes requests to next if no check refuses them. The first refusal is sent.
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
