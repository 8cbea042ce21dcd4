package accesscmd

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// revokeRemoteToken never sends the token's secret.
func revokeRemoteToken(cmd *cobra.Command, client *apiclient.Client, idOrSecret string, asJSON bool) error {
	list, err := client.Tokens(cmd.Context())
	if err != nil {
		return err
	}
	id := tokens.IDOf(idOrSecret)
	i := slices.IndexFunc(list, func(t ops.Token) bool { return t.ID == id })
	if i < 0 {
		return cli.ProblemsError{Err: fmt.Errorf("%w; it was already revoked, or it belongs to someone else and this login lacks the permission admin", tokens.ErrTokenUnknown)}
	}
	if _, err := apiclient.Do(cmd.Context(), client, ops.RevokeToken, ops.TokenRequest{ID: id}); err != nil {
		return err
	}
	list[i].Ended = true
	return printRevoked(cmd, list[i], asJSON)
}
