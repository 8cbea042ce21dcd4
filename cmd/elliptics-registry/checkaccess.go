package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
)

// permission is the JSON output of check-access for an action.
type permission struct {
	Action  policy.Action `json:"action"`
	Allowed bool          `json:"allowed"`
	Rules   []string      `json:"rules"`
}

func checkAccessCommand() *cobra.Command {
	var flags settingsFlags
	var groups []string
	var json bool
	cmd := &cobra.Command{
		Use:   "check-access USER REPOSITORY",
		Short: "Show what a user may do with a repository, and by which rules",
		Long: `Show what a user may do with a repository, and by which rules of policy.access. It
only reads the configuration, so rules can be tested before a registry uses them.

USER is a name as in rules: alice, robot:shop-ci, keycloak:ann, or anonymous for
clients without a login. A token may permit less than its user's rules.`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkRepository(args[1]); err != nil {
				return err
			}
			user := policy.User{Name: args[0], Groups: groups}
			if user.Name == "anonymous" {
				user.Name = ""
			}
			for _, g := range groups {
				if !strings.Contains(g, ":") {
					return cli.Usagef("--group: bad value %q; expected a group of an issuer, such as keycloak:staff: local groups are in the configuration", g)
				}
			}
			flags.findInstalled()
			settings, err := flags.load()
			if err != nil {
				return err
			}
			if err := refuseGroup(settings, args[0]); err != nil {
				return err
			}
			for _, mistake := range settings.Tolerated {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(mistake))
			}
			repository, _ := server.FullName(settings, args[1])
			list := permissions(settings, user, repository)
			out := cmd.OutOrStdout()
			if json {
				return (&cli.ReportFlags{JSON: true}).Write(out, list)
			}
			if settings.Policy.Access == nil {
				fmt.Fprintln(out, "There is no policy.access: no rules apply.")
			}
			rows := [][]string{{"ACTION", "ALLOWED", "RULES"}}
			for _, p := range list {
				allowed, rules := "no", "-"
				if p.Allowed {
					allowed = "yes"
				}
				if len(p.Rules) > 0 {
					rules = strings.Join(p.Rules, ", ")
				}
				rows = append(rows, []string{string(p.Action), allowed, rules})
			}
			return new(cli.DigestTable).Print(out, rows)
		},
	}
	flags.add(cmd.Flags())
	cmd.Flags().StringSliceVar(&groups, "group", nil, "a `group` of the user's issuer, such as keycloak:staff; can be repeated")
	cmd.Flags().BoolVar(&json, "json", false, "print JSON instead of a table")
	return cmd
}

// refuseGroup returns an error for a group in place of a user.
func refuseGroup(s *config.Settings, name string) error {
	group, isGroup := strings.CutPrefix(name, "group:")
	members, known := s.Config.Policy.Groups[group]
	switch {
	case !isGroup:
		return nil
	case strings.Contains(group, ":"):
		return cli.Usagef("%s is a group, not a user; give a user of its issuer, and --group %s", name, group)
	case !known:
		return cli.Usagef("the group %s is not in policy.groups%s", group, suggest.DidYouMean(group, slices.Collect(maps.Keys(s.Config.Policy.Groups))))
	}
	return cli.Usagef("%s is a group, not a user; give one of its members: %s", name, strings.Join(members, ", "))
}

// permissions returns all actions. Without rules, every authenticated user may do
// everything except admin.
func permissions(s *config.Settings, user policy.User, repository string) (list []permission) {
	for _, action := range []policy.Action{policy.Pull, policy.Push, policy.Delete, policy.Admin} {
		p := permission{Action: action, Rules: slices.Concat([]string{}, s.Policy.Access.Permits(user, repository, action))}
		p.Allowed = len(p.Rules) > 0 || s.Policy.Access == nil && action != policy.Admin && (user.Name != "" || s.Config.Auth.Type() == "")
		list = append(list, p)
	}
	return list
}
