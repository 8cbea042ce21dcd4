package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// remoteTokenRequest holds the flags of "token create" for the JSON API.
type remoteTokenRequest struct {
	For          string   `json:"for"`
	Name         string   `json:"name,omitempty"`
	Expires      string   `json:"expires,omitempty"`
	Repositories []string `json:"repositories,omitempty"`
	Actions      []string `json:"actions,omitempty"`
}

// withRemoteTokens connects to the registry at address, and calls tool with the list of tokens that
// the logged-in user may manage.
func withRemoteTokens(ctx context.Context, api *apiFlags, address string, tool func(*apiclient.Client, *tokenList) error) error {
	client, _, err := api.connect(ctx, address)
	if err != nil {
		return err
	}
	defer client.Close()
	list := tokenList{Tokens: []tokenEntry{}}
	if err := client.Tokens(ctx, &list); err != nil {
		return api.explain(err)
	}
	for i, t := range list.Tokens {
		list.Tokens[i].Used, _, _ = strings.Cut(t.Used, "T") // The API sends the day as a timestamp.
	}
	return api.explain(tool(client, &list))
}

// revokeRemoteToken revokes a token in the registry at a URL. It never sends the token's secret.
func revokeRemoteToken(ctx context.Context, api *apiFlags, address, idOrSecret string) (gone tokenEntry, err error) {
	err = withRemoteTokens(ctx, api, address, func(client *apiclient.Client, list *tokenList) error {
		id := tokens.IDOf(idOrSecret)
		i := slices.IndexFunc(list.Tokens, func(t tokenEntry) bool { return t.ID == id })
		if i < 0 {
			return cli.ProblemsError{Err: fmt.Errorf("%w; it was already revoked, or it belongs to someone else and this login lacks the permission admin", tokens.ErrTokenUnknown)}
		}
		gone = list.Tokens[i]
		gone.Ended = true
		return client.RevokeToken(ctx, id)
	})
	return gone, err
}
