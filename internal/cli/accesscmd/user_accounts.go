package accesscmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// mayHaveAccounts reports whether accounts are on, and the registry has already created its
// storage. settings may be nil.
func mayHaveAccounts(settings *config.Settings) bool {
	return settings != nil && settings.Policy.Access.HasAccounts() && hasStorage(settings)
}

func hasStorage(settings *config.Settings) bool {
	_, isMissing := errors.AsType[cli.UsageError](local.CheckStore(settings.Storage))
	return !isMissing
}

// readAccounts returns the accounts of the local registry. If the storage fails, it warns and
// returns none, because the password file must remain usable.
func readAccounts(cmd *cobra.Command, settings *config.Settings) *accounts.Snapshot {
	if !mayHaveAccounts(settings) {
		return new(accounts.Snapshot)
	}
	var current *accounts.Snapshot
	err := local.WithStorage(cmd, settings, func(s *backend.Storage) (err error) {
		current, err = accounts.New(s.Store()).Read(cmd.Context())
		return err
	})
	if err != nil {
		cmd.PrintErrln("warning: the accounts are ignored, because they cannot be read:", err)
		return new(accounts.Snapshot)
	}
	return current
}
