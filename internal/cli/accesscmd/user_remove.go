package accesscmd

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
)

// removeLocalUser runs "user rm" on the server.
func removeLocalUser(registry *target.Registry, users *userFile, name string) error {
	cmd := registry.Cmd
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
	// A damaged list hides its accounts, so any name that the file lacks may be an account's.
	mayBeAccount := mayHaveAccounts(settings) && !users.has(name)
	if mayBeAccount || (hasColon && settings != nil) {
		remove = users.removeFromStorage
	}
	warnings, err := remove(cmd, name)
	if err != nil {
		return err
	}
	cmd.PrintErrf("removed the user %q\n", name)
	warnWithAdvice(registry, append(accounts.CaseWarnings(name, before), warnings...))
	if settings != nil && namesUser(settings.Policy.Access, name) {
		cmd.PrintErrf("remove %q from the policy in %s too, or a later user with this name gets the same permissions\n", name, settings.File)
	}
	return nil
}

// has reports whether the file has a line for a user, even one with an unusable password.
func (f *userFile) has(name string) bool {
	text, _ := credentials.ReadText(f.path) // An account can be removed while the file is unreadable.
	return slices.ContainsFunc(slices.Collect(bytes.Lines(text)), func(line []byte) bool { return credentials.IsLineOf(name, line) })
}

func (f *userFile) removeFromStorage(cmd *cobra.Command, name string) (warnings []string, err error) {
	err = withOperator(cmd, f.settings, func(o people.Operator) (err error) {
		warnings, err = o.RemoveUser(cmd.Context(), name)
		return err
	})
	if errors.Is(err, accounts.ErrUnknown) {
		_, _, unreadable := credentials.ReadPasswords(f.path)
		return nil, cmp.Or(local.ExplainPermission(unreadable), f.noUser(name))
	}
	return warnings, err
}

// removeFromFile removes a user of the file, even if the storage fails.
func (f *userFile) removeFromFile(cmd *cobra.Command, name string) (warnings []string, err error) {
	err = f.change(cmd, access.ActionUserRemove, name, func() error { return htpasswd.Remove(cmd.Context(), f.path, name) })
	if err != nil {
		return nil, err
	}
	if f.settings == nil || f.settings.Policy.Access == nil || !hasStorage(f.settings) {
		return nil, nil
	}
	err = withOperator(cmd, f.settings, func(o people.Operator) error {
		warnings = o.FinishRemoval(cmd.Context(), name)
		return nil
	})
	if err != nil {
		warnings = append(warnings, "the user may still be in teams, or have an account or tokens of robots: "+err.Error())
	}
	return warnings, nil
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
