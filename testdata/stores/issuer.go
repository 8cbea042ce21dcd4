package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
	"github.com/go-jose/go-jose/v4"
)

const (
	issuerURL  = "http://127.0.0.1:4" // nothing listens here, because the keys are in a file
	issuerKeys = "issuer.jwks"
	// issuerConfig is part of the section "auth".
	issuerConfig = `oidc: [{name: company, issuer: "` + issuerURL + `", audience: registry, jwks: ` + issuerKeys + `}]`
)

// IssuerUser is a user of an issuer, who had a token and a session at the time Active.
type IssuerUser struct {
	Name    string    `json:"name"`
	Token   string    `json:"token"`
	Active  time.Time `json:"active"`
	Removed bool      `json:"removed"`
}

var issuerKey = sync.OnceValue(func() *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	return key
})

// issuerKeySet returns the content of the file issuerKeys.
func issuerKeySet() []byte {
	key := jose.JSONWebKey{Key: issuerKey().Public(), KeyID: "fixture", Algorithm: oidc.ES256, Use: "sig"}
	set, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key}})
	check(err)
	return set
}

// issuerUser returns a client with an ID token that stays valid for a century.
func (w *writer) issuerUser(subject string) *writer {
	now := time.Now()
	claims, err := json.Marshal(fields{"iss": issuerURL, "aud": "registry", "sub": subject, "iat": now.Unix(), "exp": now.AddDate(100, 0, 0).Unix()})
	check(err)
	return &writer{base: w.base, name: subject, secret: oidctest.SignIDToken(issuerKey(), "fixture", oidc.ES256, string(claims))}
}

// manageIssuerUsers gives two users of the issuer a role in offeredTeam and a token. It removes one
// of them after that has reached the bucket.
func (w *writer) manageIssuerUsers(program, dir string) {
	const stayer, leaver = "stayer", "leaver"
	for _, subject := range []string{stayer, leaver} {
		name := "company:" + subject
		w.setRole(offeredTeam, name, "developer")
		token, _ := w.must(http.StatusOK, http.MethodPost, "/login/exchange", "text/plain", []byte(w.issuerUser(subject).secret))
		w.found.IssuerUsers = append(w.found.IssuerUsers, IssuerUser{Name: name, Token: strings.TrimSpace(string(token)), Active: time.Now().UTC(), Removed: subject == leaver})
	}
	syncBucket(program, dir)

	admin := &writer{base: w.base, name: administrator}
	admin.post(http.StatusOK, "/ui/accounts/remove", fields{"name": "company:" + leaver})
	for _, subject := range []string{stayer, leaver} {
		w.found.Teams.Members = append(w.found.Teams.Members, w.issuerUser(subject).permissions(offeredTeam+"/app"))
	}
}
