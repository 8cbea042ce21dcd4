package accesscmd

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
)

func userRmCommand() *cobra.Command {
	var users userFile
	var registry target.Registry
	var request ops.RemoveUserRequest
	cmd := &cobra.Command{
		Use:   "rm [URL] NAME",
		Short: "Remove a user, and revoke the user's tokens and those that the user created for robots",
		Long: `Remove a user. The user's password, tokens, and browser sessions stop working within ten
seconds, and the user's roles in teams are removed. The robots' tokens that the user has created
or last rotated are revoked too. --dry-run lists them, so that you can rotate them first.

This cannot be undone. The user's images stay. A later user with the same name gets the home
with its images, and the rules that list the name, only with --adopt.

ISSUER:NAME removes a user of single sign-on. The issuer must refuse the user too, because the
user's groups and the rules apply again at the next sign-in.

With a URL, remove an account or a user of an issuer from any machine. The login must be an
administrator's password.

Exit status: 0 success, 1 nothing has this name, or the password file cannot be changed, 2 wrong
usage, 3 the removal did not finish, so repeat it.`,
		Args:        cobra.ExactArgs(1),
		Annotations: cli.ReadOnlyWith("dry-run"),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			return removeLocalUser(&registry, &users, request)
		},
	}
	users.addFlags(cmd)
	addLeavingFlags(cmd, &request.Leaving)
	acceptURL(cmd, &registry, func(c *target.Connection, args []string) error {
		request.Name = args[0]
		return removeRemoteUser(&registry, c, request)
	})
	return cmd
}

const keepTokensUsage = "keep the robots' tokens that a removed person has created, and could still use"

func addLeavingFlags(cmd *cobra.Command, leaving *ops.Leaving) {
	cmd.Flags().BoolVar(&leaving.KeepTokens, "keep-tokens", false, keepTokensUsage)
	cli.DryRunVar(cmd.Flags(), &leaving.DryRun, "list the robots' tokens that would be revoked, but change nothing")
}

func removedOrWould(leaving ops.Leaving) string {
	if leaving.DryRun {
		return "would remove"
	}
	return "removed"
}

func removeRemoteUser(registry *target.Registry, c *target.Connection, request ops.RemoveUserRequest) error {
	removed, err := apiclient.Do(registry.Cmd.Context(), c.Client, ops.RemoveUser, request)
	if err != nil {
		return err
	}
	kind := "account"
	if strings.Contains(request.Name, ":") {
		kind = "user"
	}
	registry.Cmd.PrintErrf("%s the %s %q\n", removedOrWould(request.Leaving), kind, request.Name)
	warnWithAdvice(registry, removed.Warnings)
	return nil
}

// removeLocalUser runs "user rm" on the server.
func removeLocalUser(registry *target.Registry, users *userFile, request ops.RemoveUserRequest) error {
	cmd, name := registry.Cmd, request.Name
	hasColon := strings.Contains(name, ":")
	find := users.find
	if hasColon {
		find = users.load
	}
	if err := find(); err != nil {
		return err
	}
	settings := users.settings
	if hasColon && settings != nil {
		if err := people.IssuersOf(settings.Config).CheckUser(name); err != nil {
			return err
		}
	}
	before := users.with(readAccounts(cmd, settings))
	remove := users.removeFromFile
	if settings != nil && !users.has(name) && (hasColon || expectsStore(settings)) {
		remove = users.removeFromStorage
	}
	warnings, err := remove(cmd, request)
	if unknown, ok := errors.AsType[*people.UnknownUserError](err); ok {
		warnWithAdvice(registry, unknown.Hints)
		return &people.UnknownUserError{Name: name}
	}
	if err != nil {
		warnWithAdvice(registry, warnings)
		return err
	}
	cmd.PrintErrf("%s the user %q\n", removedOrWould(request.Leaving), name)
	warnWithAdvice(registry, append(accounts.CaseWarnings(name, before), warnings...))
	if settings != nil && namesUser(settings.Policy.Access, name) {
		cmd.PrintErrf("remove %q from the policy in %s too, because its rules match by name\n", name, settings.File)
	}
	return nil
}

// expectsStore reports whether the registry has a store, or is known to have had one.
func expectsStore(settings *config.Settings) bool {
	return hasStorage(settings) || local.HasHeldStore(settings.Storage.Embedded)
}

// withStore is withOperator, but never takes an unmounted disk for an empty store.
func (f *userFile) withStore(cmd *cobra.Command, tool func(people.Operator) error) error {
	if dir := f.settings.Storage.Embedded; !hasStorage(f.settings) && local.HasHeldStore(dir) {
		return fmt.Errorf("the registry's store is missing from %s; mount its disk, or correct storage.elliptics", dir)
	}
	return withOperator(cmd, f.settings, tool)
}

// has reports whether the file has a line for a user, even one with an unusable password.
func (f *userFile) has(name string) bool {
	text, _ := credentials.ReadText(f.path) // An account can be removed while the file is unreadable.
	return slices.ContainsFunc(slices.Collect(bytes.Lines(text)), func(line []byte) bool { return credentials.IsLineOf(name, line) })
}

func (f *userFile) removeFromStorage(cmd *cobra.Command, request ops.RemoveUserRequest) (warnings []string, err error) {
	err = f.withStore(cmd, func(o people.Operator) (err error) {
		warnings, err = o.RemoveUser(cmd.Context(), request)
		return err
	})
	switch {
	case err == nil, errors.As(err, new(*people.UnknownUserError)), errors.As(err, new(cli.UsageError)):
		return warnings, err
	case errors.Is(err, fs.ErrPermission):
		return nil, local.ExplainPermission(err)
	}
	return warnings, unfinished(err)
}

// removeFromFile removes a user of the file, even if the storage fails.
func (f *userFile) removeFromFile(cmd *cobra.Command, request ops.RemoveUserRequest) (warnings []string, err error) {
	name := request.Name
	switch {
	case !request.DryRun, strings.Contains(name, ":"): // f.change refuses a colon without repeating it.
		err = f.change(cmd, access.ActionUserRemove, name, func() error { return htpasswd.Remove(cmd.Context(), f.path, name) })
	case !f.has(name):
		err = f.noUser(name)
	}
	if err != nil {
		return nil, err
	}
	if f.settings == nil {
		return nil, nil
	}
	if !expectsStore(f.settings) {
		const text = "%s holds no store, so only the password is affected; if this registry has run before, mount its data disk, and repeat the removal"
		return []string{fmt.Sprintf(text, f.settings.Storage.Embedded)}, nil
	}
	err = f.withStore(cmd, func(o people.Operator) (err error) {
		warnings, err = o.FinishRemoval(cmd.Context(), request)
		return err
	})
	switch {
	case err == nil:
		return warnings, nil
	case request.DryRun:
		return nil, cli.IncompleteError{Err: err}
	}
	return warnings, cli.IncompleteError{Err: fmt.Errorf("the password of %q is removed, but %w", name, unfinished(err))}
}

// unfinished tells the user to repeat a removal that the storage has kept from finishing.
func unfinished(err error) error {
	if !errors.Is(err, people.ErrUnfinished) {
		err = fmt.Errorf("%w: %w", people.ErrUnfinished, err)
	}
	return cli.IncompleteError{Err: err}
}

// namesUser reports whether a group or a rule lists a user by name.
func namesUser(a *policy.Access, name string) bool {
	if a == nil {
		return false
	}
	entries := slices.Concat(slices.Collect(maps.Values(a.Groups))...)
	for _, r := range a.Rules {
		entries = append(entries, r.Clients()...)
	}
	for _, r := range a.Robots {
		entries = append(entries, r.Managers...)
	}
	return slices.Contains(entries, name)
}
