package accesscmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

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

// listRemoteTokens returns the tokens that the login may manage.
func listRemoteTokens(ctx context.Context, client *apiclient.Client) (*TokenList, error) {
	list := &TokenList{Tokens: []TokenEntry{}}
	err := client.Tokens(ctx, list)
	for i, t := range list.Tokens {
		list.Tokens[i].Used, _, _ = strings.Cut(t.Used, "T") // The API sends the day as a timestamp.
	}
	return list, err
}

// revokeRemoteToken never sends the token's secret.
func revokeRemoteToken(cmd *cobra.Command, client *apiclient.Client, idOrSecret string, asJSON bool) error {
	list, err := listRemoteTokens(cmd.Context(), client)
	if err != nil {
		return err
	}
	id := tokens.IDOf(idOrSecret)
	i := slices.IndexFunc(list.Tokens, func(t TokenEntry) bool { return t.ID == id })
	if i < 0 {
		return cli.ProblemsError{Err: fmt.Errorf("%w; it was already revoked, or it belongs to someone else and this login lacks the permission admin", tokens.ErrTokenUnknown)}
	}
	if err := client.RevokeToken(cmd.Context(), id); err != nil {
		return err
	}
	list.Tokens[i].Ended = true
	return printRevoked(cmd, list.Tokens[i], asJSON)
}
