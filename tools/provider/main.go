// Command provider runs the certified OpenID Connect provider of github.com/zitadel/oidc with one
// user and one CI job. That project's own command has fixed clients and no groups. It is for tests
// only.
//
//	provider ADDRESS ISSUER CALLBACK
//
// It listens on ADDRESS, and signs users in for the client "registry" (secret "registry-secret"),
// whose redirect URI is CALLBACK. The password of ann is "anns-secret". The client "ci" (secret
// "builds-secret") gets its own token, as CI jobs do.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
	"github.com/zitadel/oidc/v3/pkg/oidc"
	"github.com/zitadel/oidc/v3/pkg/op"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "provider ADDRESS ISSUER CALLBACK")
		os.Exit(2)
	}
	if err := serve(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "provider:", err)
		os.Exit(1)
	}
}

func serve(address, issuer, callback string) error {
	registry := storage.WebClient("registry", "registry-secret", callback)
	build := storage.WebClient("ci", "builds-secret", callback)
	storage.RegisterClients(registry, build)
	s := &provider{storage.NewStorage(people{}), build}
	server := &http.Server{
		Addr:              address,
		Handler:           exampleop.SetupServer(issuer, s, slog.New(slog.NewTextHandler(os.Stderr, nil)), false),
		ReadHeaderTimeout: time.Minute,
	}
	return server.ListenAndServe()
}

// people is the store of users who can sign in.
type people struct{}

var ann = &storage.User{ID: "1", Username: "ann", Password: "anns-secret", FirstName: "Ann", LastName: "Smith", Email: "ann@example.com", EmailVerified: true}

func (people) GetUserByID(id string) *storage.User {
	if id == ann.ID {
		return ann
	}
	return nil
}

func (people) GetUserByUsername(name string) *storage.User {
	if name == ann.Username {
		return ann
	}
	return nil
}

func (people) ExampleClientID() string { return "" }

// provider extends the library's example storage with groups and a job client.
type provider struct {
	*storage.Storage
	build *storage.Client
}

func (p *provider) SetUserinfoFromToken(ctx context.Context, info *oidc.UserInfo, tokenID, subject, origin string) error {
	info.AppendClaims("groups", []string{"/staff"})
	return p.Storage.SetUserinfoFromToken(ctx, info, tokenID, subject, origin)
}

// job is a client that gets JWT access tokens, which other services can verify.
type job struct{ *storage.Client }

func (job) AccessTokenType() op.AccessTokenType { return op.AccessTokenTypeJWT }
func (job) GrantTypes() []oidc.GrantType        { return []oidc.GrantType{oidc.GrantTypeClientCredentials} }

func (p *provider) ClientCredentials(_ context.Context, id, secret string) (op.Client, error) {
	if id != p.build.GetID() || secret != "builds-secret" {
		return nil, errors.New("wrong client or secret")
	}
	return job{p.build}, nil
}

// GetPrivateClaimsFromScopes names the job as Keycloak does.
func (p *provider) GetPrivateClaimsFromScopes(_ context.Context, _, client string, _ []string) (map[string]any, error) {
	return map[string]any{"azp": client, "preferred_username": "service-account-" + client}, nil
}

func (p *provider) ClientCredentialsTokenRequest(_ context.Context, id string, scopes []string) (op.TokenRequest, error) {
	return &oidc.JWTTokenRequest{Subject: id, Audience: []string{"registry"}, Scopes: scopes}, nil
}
