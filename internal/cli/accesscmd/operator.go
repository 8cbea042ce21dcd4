package accesscmd

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// withOperator passes tool the operator for the users and tokens of the local registry, which may
// be running.
func withOperator(cmd *cobra.Command, settings *config.Settings, tool func(people.Operator) error) error {
	audit, err := local.OpenAudit(settings)
	if err != nil {
		return err
	}
	return local.WithStorage(cmd, settings, func(s *backend.Storage) error {
		operator := localOperator(settings, s)
		operator.Audit = func(record access.Record) {
			record.User = local.SystemUser()
			audit.Write(record)
		}
		return tool(operator)
	})
}

// localOperator returns an operator that can only read, because it has no audit log.
func localOperator(settings *config.Settings, s *backend.Storage) people.Operator {
	fileUsers := func() ([]string, error) { return namesInFile(settings) }
	return people.NewOperator(localTokens(settings, s), accounts.New(s.Store()), fileUsers,
		people.IssuersOf(settings.Config), settings.Policy, slog.New(slog.DiscardHandler))
}

func namesInFile(settings *config.Settings) ([]string, error) {
	file := settings.Config.Auth.HTPasswd
	if file == nil {
		return nil, nil
	}
	passwords, _, err := credentials.ReadPasswords(file.Path)
	return slices.Collect(maps.Keys(passwords)), err
}

// withTokens loads the configuration of the local registry, and is then like withOperator. It gives
// the mistakes about tokens their exit statuses.
func withTokens(cmd *cobra.Command, registry *target.Registry, tool func(people.Operator, *config.Settings) error) error {
	settings, err := registry.Settings.LoadWithoutURL()
	if err != nil {
		return err
	}
	return withOperator(cmd, settings, func(o people.Operator) error {
		err := tool(o, settings)
		switch {
		case errors.Is(err, tokens.ErrInvalid):
			return cli.UsageError{Err: err}
		case errors.Is(err, tokens.ErrTokenUnknown):
			return cli.ProblemsError{Err: err}
		}
		return err
	})
}

func localTokens(settings *config.Settings, s *backend.Storage) *tokens.Store {
	opt := localOwners(settings, s)
	opt.Rules = func() *policy.Access { return settings.Policy.Access }
	return tokens.New(s.Store(), opt)
}

// localOwners returns the options that check a token's owner against the htpasswd file and the
// accounts. They check nothing if there is no readable htpasswd file.
func localOwners(settings *config.Settings, s *backend.Storage) tokens.Options {
	passwords := settings.Config.Auth.HTPasswd
	if passwords == nil || settings.Config.Auth.Token != nil {
		return tokens.Options{}
	}
	file, err := access.NewPasswords(passwords.Path, slog.New(slog.DiscardHandler))
	if err != nil {
		return tokens.Options{}
	}
	users := &access.Users{File: file, Accounts: accounts.New(s.Store()), Rules: func() *policy.Access { return settings.Policy.Access }}
	check := func(ctx context.Context, id access.Identity) error {
		if strings.Contains(id.Name, ":") { // a user of an OIDC issuer, who cannot be checked here
			return nil
		}
		return users.Check(ctx, id)
	}
	return tokens.Options{Check: check, Users: users}
}

// ownerCredential returns a value derived from the current password of a user or an account.
// A token stores this value, so that the token becomes invalid when the password changes. The
// result is "" for robots, and for users of an OIDC issuer or a token server. ownerCredential fails
// for an unknown user, whose token would not work.
func ownerCredential(ctx context.Context, o people.Operator, settings *config.Settings, name string) (string, error) {
	passwords := settings.Config.Auth.HTPasswd
	// Robots and OIDC users, whose names contain a colon, have no password in the htpasswd file.
	// Neither do the users of a token server.
	if strings.Contains(name, ":") || settings.Config.Auth.Token != nil {
		return "", nil
	}
	if passwords == nil {
		return "", cli.Usagef("--for: there is no user %q without auth.htpasswd; give a --config with that section, or for a robot, give robot:%s", name, name)
	}
	users, err := access.NewPasswords(passwords.Path, slog.Default())
	if err != nil {
		return "", cli.UsageError{Err: local.ExplainPermission(err)}
	}
	credential, err := users.Credential(name)
	if !errors.Is(err, access.ErrUnknown) {
		return credential, err
	}
	if o.Rules.Access.HasAccounts() {
		current, err := o.Accounts.Read(ctx)
		if err != nil {
			return "", err
		}
		if credential := current.Find(name).Credential(); credential != "" {
			return credential, nil
		}
	}
	return "", cli.Usagef("--for: there is no user %q in %s; for a robot, give robot:%s", name, passwords.Path, name)
}
