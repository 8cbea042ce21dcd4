package signin

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

const (
	// exchangedLifetime is the lifetime of the token that a CI job receives in exchange for its own
	// token.
	exchangedLifetime = time.Hour
	// maxJobToken is the maximum length in bytes of a CI job's OIDC token.
	maxJobToken = 32 << 10
)

// exchange reads a CI job's token from the request body, and responds with a token of the registry.
// The response is plain text for docker login --password-stdin, or JSON if the client asks for
// JSON.
func (h *Handler) exchange(w http.ResponseWriter, r *http.Request) {
	// Refuse query parameters instead of ignoring them, because the caller may believe that they
	// restrict the new token.
	if r.URL.RawQuery != "" {
		refuse(w, http.StatusBadRequest, "this request takes no query string; the new token has the permissions of the job")
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxJobToken))
	if err != nil {
		refuse(w, http.StatusRequestEntityTooLarge, "the token is too long")
		return
	}
	// Check the token as if it were a password, so that the same rate limits apply. Failed logins
	// are counted for each pair of client address and user name. Use the token's hash as the user
	// name, so that one CI job's failures do not slow down other jobs at the same address.
	login, password := r.Clone(r.Context()), strings.TrimSpace(string(body))
	sum := sha256.Sum256([]byte(password))
	login.SetBasicAuth(hex.EncodeToString(sum[:8]), password)
	id, err := h.opt.Identify(login)
	var refusal *api.Refusal
	switch {
	case errors.As(err, &refusal):
		for key, values := range refusal.Header {
			w.Header()[key] = values
		}
		refuse(w, refusal.Status, refusal.Message)
		return
	case err != nil:
		h.opt.Logger.Error("cannot exchange a token", "error", err)
		refuse(w, http.StatusServiceUnavailable, "the issuer or the storage is unavailable: try again later")
		return
	case !h.opt.Issuers.Issued(id):
		refuse(w, http.StatusForbidden, "only the token of an issuer in auth.oidc can be exchanged")
		return
	}
	made, secret, err := h.opt.Tokens.Create(r.Context(), tokens.Token{For: id.User, By: id.Name, Expires: time.Now().Add(exchangedLifetime)})
	if err != nil {
		h.opt.Logger.Error("cannot exchange a token", "error", err)
		refuse(w, http.StatusServiceUnavailable, route.StorageMessage(err))
		return
	}
	h.auditToken(r, made)
	if strings.Contains(r.Header.Get("Accept"), "application/json") {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(struct {
			Token   string    `json:"token"`
			User    string    `json:"user"`
			Expires time.Time `json:"expires"`
		}{secret, id.Name, made.Expires})
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, secret+"\n")
}

// refuse responds in plain text, which curl shows in the log of a job.
func refuse(w http.ResponseWriter, status int, message string) {
	if status == 0 {
		status = http.StatusUnauthorized
	}
	http.Error(w, message, status)
}
