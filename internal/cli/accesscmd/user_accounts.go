package accesscmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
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

// readIssuerUsers is like readAccounts, for the names of people.Operator.IssuerUsers.
func readIssuerUsers(cmd *cobra.Command, settings *config.Settings) (names []string) {
	if settings == nil || len(settings.Config.Auth.OIDC) == 0 || !hasStorage(settings) {
		return nil
	}
	current := readTeams(cmd, settings)
	err := local.WithStorage(cmd, settings, func(s *backend.Storage) (err error) {
		names, err = localOperator(settings, s).IssuerUsers(cmd.Context(), current)
		return err
	})
	if err != nil {
		cmd.PrintErrln("warning: the users of issuers cannot be read:", err)
	}
	return names
}

const adoptUsage = "let the user inherit the home and the permissions of an earlier user with this name"

// checkInheritsNothing refuses a new user of the password file who would inherit from an earlier
// one. If the storage fails, it only warns, because "user add" is the way back into a registry.
func checkInheritsNothing(cmd *cobra.Command, settings *config.Settings, name string) error {
	if settings == nil || settings.Policy.Access == nil || !hasStorage(settings) {
		return nil
	}
	err := local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
		o := localOperator(settings, s)
		if err := o.CheckInheritsNothing(cmd.Context(), name, people.Repositories{Store: store, DeletedIn: usage.New(store).DeletedIn}); err != nil {
			return err
		}
		return o.CheckInheritsNoRole(cmd.Context(), name)
	})
	if inheritance, ok := errors.AsType[people.InheritanceError](err); ok {
		return fmt.Errorf("%w; choose another name, or add --adopt to pass that on to the new user", inheritance)
	}
	if err != nil {
		cmd.PrintErrln("warning: cannot check whether the user inherits a home or permissions from an earlier one:", err)
	}
	return nil
}
