package oidc

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// SignIns returns the names of the issuers with browser sign-in.
func (s *Source) SignIns() (names []string) {
	for _, i := range s.issuers {
		if i.SignIn {
			names = append(names, i.Name)
		}
	}
	return names
}

// Flow is the state of a sign-in in progress. Only the browser and the registry may know this
// state.
type Flow struct {
	Issuer   string `json:"issuer"`
	State    string `json:"state"`
	Nonce    string `json:"nonce"`
	Verifier string `json:"verifier"` // the PKCE code verifier (RFC 7636)
}

// ErrNoIssuer is returned for an unknown issuer, or for an issuer that does not allow browser
// sign-in.
var ErrNoIssuer = errors.New("no sign-in with this issuer")

// Start begins a sign-in, and returns the issuer's URL to which the browser must be redirected. The
// issuer later sends the browser to the callback URL, with an authorization code and the OAuth
// state parameter.
func (s *Source) Start(ctx context.Context, name, callback string) (address string, flow Flow, err error) {
	i, oauth, err := s.oauth(ctx, name, callback)
	if err != nil {
		return "", flow, err
	}
	flow = Flow{Issuer: i.Name, State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier()}
	return oauth.AuthCodeURL(flow.State, oidc.Nonce(flow.Nonce), oauth2.S256ChallengeOption(flow.Verifier)), flow, nil
}

// Finish completes a sign-in with the code and the state that the browser has brought back. The
// error wraps access.ErrRefused if the issuer does not authenticate the user. The identity's
// Credential identifies the person by the issuer's URL and the subject claim.
func (s *Source) Finish(ctx context.Context, flow Flow, callback, code, state string) (id access.Identity, err error) {
	if flow.State == "" || flow.Nonce == "" || subtle.ConstantTimeCompare([]byte(flow.State), []byte(state)) == 0 {
		return id, fmt.Errorf("%w: the state belongs to another sign-in", access.ErrRefused)
	}
	i, oauth, err := s.oauth(ctx, flow.Issuer, callback)
	if err != nil {
		return id, err
	}
	ctx = oidc.ClientContext(ctx, i.provider.client)
	token, err := oauth.Exchange(ctx, code, oauth2.VerifierOption(flow.Verifier))
	isSecretRefused := blamesClient(err) && refusesBasicLogin(ctx, oauth, code, flow)
	i.isSecretRefused.Store(isSecretRefused)
	var refused *oauth2.RetrieveError
	switch {
	case errors.As(err, &refused) && refused.ErrorCode != "":
		err = fmt.Errorf("%w: issuer %s: %s", access.ErrRefused, i.Name, clip.Line(refused.ErrorCode+" "+refused.ErrorDescription, maxQuoted))
		if isSecretRefused {
			err = &MismatchError{Cause: "The issuer has refused the registry's client secret.", Key: "clientsecret", Err: err}
		}
		return id, err
	case err != nil:
		return id, &unavailableError{i.URL, err.Error()}
	}
	raw, _ := token.Extra("id_token").(string)
	_, keyID, ok := issuerOf(raw)
	if !ok {
		return id, &unavailableError{i.URL, "its response has no ID token"}
	}
	defer func() {
		if errors.Is(err, access.ErrRefused) {
			i.examineRefused(ctx, raw)
		}
	}()
	idToken, c, err := i.verify(ctx, raw, keyID)
	if errors.Is(err, access.ErrRefused) {
		return id, i.blameStandardClaim(raw, err)
	}
	if err != nil {
		return id, err
	}
	if subtle.ConstantTimeCompare([]byte(idToken.Nonce), []byte(flow.Nonce)) == 0 {
		return id, fmt.Errorf("%w: token of issuer %s: the nonce belongs to another sign-in", access.ErrRefused, i.Name)
	}
	if err := i.addUserInfo(ctx, idToken, c, oauth2.StaticTokenSource(token)); err != nil {
		return id, err
	}
	if id, err = i.identify(idToken, c); err == nil {
		id.Credential = access.PersonOf(i.URL, idToken.Subject)
		id.FollowsSignIn = true
	}
	return id, err
}

// blamesClient reports whether an issuer has refused the registry's own login (RFC 6749, 5.2).
func blamesClient(err error) bool {
	refused, ok := errors.AsType[*oauth2.RetrieveError](err)
	return ok && (refused.ErrorCode == "invalid_client" || refused.ErrorCode == "unauthorized_client")
}

// refusesBasicLogin reports whether an issuer refuses the client secret in the header too. After
// any failure, package oauth2 repeats the exchange with the secret in the body, and returns only
// that error. An issuer may refuse this method although the secret is right.
func refusesBasicLogin(ctx context.Context, oauth *oauth2.Config, code string, flow Flow) bool {
	oauth.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
	_, err := oauth.Exchange(ctx, code, oauth2.VerifierOption(flow.Verifier))
	return blamesClient(err)
}

// addUserInfo requests the claims that the token lacks from the user info endpoint. Some issuers
// put only the subject into the token (OpenID Connect Core, 5.4).
func (i *issuer) addUserInfo(ctx context.Context, token *oidc.IDToken, c claims, with oauth2.TokenSource) error {
	known, err := i.provider.get(ctx, "")
	if err != nil {
		return err
	}
	missing := func(claim string) bool { return len(c.items(claim)) == 0 }
	if known.UserInfoEndpoint() == "" || !slices.ContainsFunc(i.needs(), missing) {
		return nil
	}
	info, err := known.UserInfo(ctx, with)
	var more claims
	if err == nil {
		err = info.Claims(&more)
	}
	switch {
	case err != nil:
		return &unavailableError{i.URL, err.Error()}
	case info.Subject != token.Subject:
		return fmt.Errorf("%w: issuer %s returned the claims of another user", access.ErrRefused, i.Name)
	}
	if !missing("email") && !slices.Equal(c.texts("email"), more.texts("email")) {
		delete(more, "email_verified") // It is about another address.
	}
	for name, value := range more {
		if _, said := c[name]; !said {
			c[name] = value
		}
	}
	return nil
}

func (s *Source) oauth(ctx context.Context, name, callback string) (*issuer, *oauth2.Config, error) {
	i := s.issuer(name)
	if i == nil || !i.SignIn {
		return nil, nil, fmt.Errorf("%w: %q", ErrNoIssuer, name)
	}
	known, err := i.provider.get(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	return i, &oauth2.Config{
		ClientID: i.Audience, ClientSecret: i.ClientSecret, Endpoint: known.Endpoint(), RedirectURL: callback,
		Scopes: append([]string{oidc.ScopeOpenID, "profile", "email"}, i.Scopes...),
	}, nil
}
