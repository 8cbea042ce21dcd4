package login

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/distribution/distribution/v3/registry/auth"
	"github.com/distribution/distribution/v3/registry/auth/token"
	"github.com/go-jose/go-jose/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// ReasonNoExternalToken is the message for a request without a sufficient token of auth.token.
const ReasonNoExternalToken = "authentication required: log in with an account that has permission"

// newExternalTokens returns a function that verifies a request's token from the external token
// server configured in auth.token. The function returns the token's user if the token grants the
// requested access. The caller must call stop.
func newExternalTokens(c *config.Config, unknown access.UnknownKeys, log *slog.Logger) (_ func(*http.Request, []api.Access) (string, error), stop func(), _ error) {
	controller, bundle, err := tokenChecks(&c.Auth)
	if err != nil {
		return nil, nil, err
	}
	trusted := readTokenKeys(c.Auth.Token)
	return func(r *http.Request, needed []api.Access) (string, error) {
		user, allowed, known := bundle.authorize(r, needed)
		if allowed {
			return user, nil
		}
		wanted := make([]auth.Access, 0, len(needed))
		for _, a := range needed {
			wanted = append(wanted, auth.Access{Resource: auth.Resource{Type: a.Type, Name: a.Name}, Action: a.Action})
		}
		grant, err := controller.Authorized(r, wanted...)
		var challenge auth.Challenge
		switch {
		case errors.As(err, &challenge):
			h := header{}
			challenge.SetHeaders(r, h)
			// If known is true, bundle.authorize has verified the token and found that it lacks a
			// permission. Distribution cannot verify this token, which has no certificate chain,
			// and wrongly answers invalid_token. Correct that error code.
			if known {
				h.Header().Set("WWW-Authenticate", strings.Replace(h.Header().Get("WWW-Authenticate"), "invalid_token", "insufficient_scope", 1))
			}
			access.DescribeLackOfScope(h.Header(), ReasonNoExternalToken)
			refusal := &api.Refusal{Status: http.StatusUnauthorized, Header: http.Header(h), Message: ReasonNoExternalToken}
			if known || challenge.Error() == token.ErrInsufficientScope.Error() {
				recordLackOfScope(r)
				return "", refusal
			}
			if c.Auth.Token.HasFixedKeys() && trusted.lackSignerOf(r) {
				unknown.OfTokenServer()
				// The access log gets the whole error, and the client only the refusal.
				return "", fmt.Errorf("the token's signature matches no key in auth.token.rootcertbundle or auth.token.jwks: %w", refusal)
			}
			return "", refusal
		case err != nil:
			return "", refuseFailedLogin(log, r, err)
		case grant == nil:
			return "", refuseFailedLogin(log, r, nil)
		}
		return grant.User.Name, nil
	}, func() { stopRefreshing(controller) }, nil
}

// stopRefreshing ends the goroutine with which Distribution's verifier rereads its keys.
func stopRefreshing(controller auth.AccessController) {
	if closer, ok := controller.(io.Closer); ok {
		_ = closer.Close() // It cannot fail.
	}
}

// CheckTokenKeys returns the error with which a start would refuse the keys of auth.token.
func CheckTokenKeys(a *config.Auth) error {
	controller, _, err := tokenChecks(a)
	stopRefreshing(controller)
	return err
}

// refuseFailedLogin only logs the cause, because it could help an attacker.
func refuseFailedLogin(log *slog.Logger, r *http.Request, cause error) error {
	log.Error("authentication failed", "path", r.URL.Path, "remote", r.RemoteAddr, "error", cause)
	return &api.Refusal{Status: http.StatusForbidden, Message: "authentication failed: see the log of the registry"}
}

// tokenChecks returns two verifiers for the tokens of an external token server. The first is
// Distribution's verifier. The second handles tokens without a certificate chain, which
// Distribution cannot verify.
func tokenChecks(a *config.Auth) (_ auth.AccessController, _ *bundleTokens, err error) {
	t, parameters := a.Token, a.Parameters()
	var bundle *bundleTokens
	if t.RootCertBundle != "" {
		if bundle, err = newBundleTokens(t); err != nil && t.JWKS == "" {
			return nil, nil, err
		}
	}
	for _, key := range []string{"rootcertbundle", "jwks"} {
		file, _ := parameters[key].(string)
		isReread := key == "jwks" && !t.HasFixedKeys() // A copy would hide its changes.
		if file == "" || isReread {
			continue
		}
		change := credentials.Plain
		if key == "jwks" {
			change = knownKeys
		}
		plain, remove, err := plainFile(file, change)
		if err != nil {
			return nil, nil, fmt.Errorf("auth.token.%s: %w", key, err)
		}
		defer remove()
		parameters[key] = plain
	}
	controller, err := auth.GetAccessController("token", parameters)
	if err != nil {
		return nil, nil, fmt.Errorf("auth.token: %w", err)
	}
	return controller, bundle, nil
}

// knownKeys removes keys of unsupported types from a JSON Web Key Set, because Distribution would
// reject the entire set if it contained such a key.
func knownKeys(text []byte) []byte {
	text = credentials.Plain(text)
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if json.Unmarshal(text, &set) != nil {
		return text // Distribution reports the invalid JSON when it reads the key set.
	}
	known := slices.DeleteFunc(slices.Clone(set.Keys), func(key json.RawMessage) bool { return json.Unmarshal(key, new(jose.JSONWebKey)) != nil })
	if len(known) == 0 || len(known) == len(set.Keys) {
		return text
	}
	set.Keys = known
	text, _ = json.Marshal(set) // Values that were just parsed always marshal.
	return text
}

// plainFile prepares a file for Distribution, which takes only a path. It applies convert to the
// file's content, and returns the path of a temporary file that holds the result. If convert
// changes nothing, it returns the original path instead. The caller must call cleanUp.
func plainFile(file string, convert func([]byte) []byte) (plain string, cleanUp func(), err error) {
	cleanUp = func() {}
	raw, err := os.ReadFile(file)
	if err != nil {
		return "", cleanUp, err
	}
	text := convert(raw)
	if bytes.Equal(text, raw) {
		return file, cleanUp, nil
	}
	f, err := os.CreateTemp("", "elliptics-registry-")
	if err != nil {
		return "", cleanUp, fmt.Errorf("%s: cannot write a temporary, re-encoded copy: %w", file, err)
	}
	cleanUp = func() { _ = os.Remove(f.Name()) }
	_, err = f.Write(text)
	if err = errors.Join(err, f.Close()); err != nil {
		cleanUp()
	}
	return f.Name(), cleanUp, err
}

// header is an http.ResponseWriter that keeps only the headers.
type header http.Header

func (h header) Header() http.Header       { return http.Header(h) }
func (header) Write(p []byte) (int, error) { return len(p), nil }
func (header) WriteHeader(int)             {}

// recordLackOfScope sets Exchange.LacksScope and Exchange.User. The request's token must have been
// verified.
func recordLackOfScope(r *http.Request) {
	_, claims, ok := parseBearer(r)
	if x := observe.ExchangeOf(r); ok && x != nil {
		x.User = claims.Subject
		x.LacksScope = true
	}
}
