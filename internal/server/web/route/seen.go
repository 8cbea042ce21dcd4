package route

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
)

// This file keeps a form from acting on another state than its page has shown. The form sends a
// fingerprint of that state, and the router renders the page again to compare it. A template thus
// states the precondition in one place, and the handler needs no code for it.

// SeenField is the hidden field in which a form sends the result of Page.Shows. Handlers never see
// it.
const SeenField = "_seen"

// ErrChanged refuses a request whose page is outdated.
var ErrChanged = NewProblem(http.StatusConflict, "Nothing was done, because this has changed since you opened the page. Check the current state, and then try again.")

// Shows records the state on which a form of the page acts, and returns the value for SeenField.
func (p *Page) Shows(form string, state ...any) string {
	seen := fingerprint(state...)
	if p.states != nil {
		p.states[form] = seen
	}
	return seen
}

// checkSeen fails unless the page of a submitted form still has that form, with the same state.
func (rt *Router) checkSeen(r *Request) error {
	if r.seen == "" || r.Origin.Form == "" {
		return nil
	}
	states := make(map[string]string)
	if _, err := rt.renderAgain(r, r.Origin.Page, func(p *Page) { p.states = states }); err != nil {
		return err
	}
	if states[r.Origin.Form] != r.seen {
		return ErrChanged
	}
	return nil
}

// fingerprint hashes the JSON of values.
func fingerprint(values ...any) string {
	hash := sha256.New()
	if err := json.NewEncoder(hash).Encode(values); err != nil {
		panic(err) // The values are strings and parts of views.
	}
	return base64.RawURLEncoding.EncodeToString(hash.Sum(nil)[:18])
}
