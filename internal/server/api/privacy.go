package api

import "net/http"

// withholdsChallenge reports whether a request must not be asked for a login, because containerd
// would answer with its password for the registry that the query parameter ns names.
func (c *call) withholdsChallenge() bool {
	_, isProxy := c.h.store.(Proxy)
	ns := c.query.Get("ns")
	if !isProxy || ns == "" || c.h.opt.ChallengeWithheld == nil || c.r.Header.Get("Authorization") != "" {
		return false
	}
	r, isRenamer := c.h.store.(Renamer)
	return !isRenamer || !r.IsOwnHost(ns)
}

// insteadOfChallenge returns the response that makes containerd fall back to upstream.
func (c *call) insteadOfChallenge() error {
	c.h.opt.ChallengeWithheld()
	return newProblem(http.StatusNotFound, codeNameUnknown, "this cache does not serve the repository without a login", c.detail())
}

// isWithheld applies Options.Withholds.
func (c *call) isWithheld(repository string) bool {
	return c.h.opt.Withholds != nil && c.h.opt.Withholds(c.r.Context(), repository)
}

// hideWithheld removes the withheld repositories from the lists that the client gets.
func (c *call) hideWithheld() {
	if c.h.opt.Withholds == nil {
		return
	}
	mayPull := c.grant.Visible
	c.grant.Visible = func(repository string) bool {
		return (mayPull == nil || mayPull(repository)) && !c.isWithheld(repository)
	}
}
