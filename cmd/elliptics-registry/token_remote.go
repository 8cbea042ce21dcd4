package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// checkTarget returns a usage error if a command mixes the two ways to reach a registry: --config
// and --data cannot be used with a URL, and --token-file and --ca require a URL.
func checkTarget(cmd *cobra.Command, hasURL bool) error {
	switch given := cmd.Flags().Changed; {
	case hasURL && (given("config") || given("data")):
		return cli.Usagef("a URL cannot be combined with --config or --data")
	case !hasURL && (given("token-file") || given("ca")):
		return cli.Usagef("--token-file and --ca need the registry's URL as the first argument")
	}
	return nil
}

// loadWithoutURL loads the settings of an existing local registry for a command that also takes a
// URL. If it finds no registry, and neither --config nor --data was given, the error suggests
// passing the URL of a remote registry.
func (f *settingsFlags) loadWithoutURL() (*config.Settings, error) {
	settings, err := f.loadExisting()
	if errors.Is(err, fs.ErrNotExist) && !f.given("config") && !f.given("data") {
		return nil, cli.Usagef("%w, or give its URL as the first argument", err)
	}
	return settings, err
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
