package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// Permission is the JSON output of "check-access" for one action, such as pull or push.
type Permission struct {
	policy.Decision
	// Violations lists the pull rules that refuse this user's pull of the image, or that will begin
	// to refuse it within 14 days. It is set only if the command line names an image.
	Violations []pullrules.Violation `json:"violations,omitempty"`
	// Unscanned names the pull rules that accept the image only because it has not been scanned.
	// These rules limit the severity of vulnerabilities, so they might refuse the image after a
	// scan.
	Unscanned []string `json:"unscanned,omitempty"`
}

// CheckAccess returns the command "check-access".
func CheckAccess() *cobra.Command {
	var flags local.Flags
	var groups []string
	var json bool
	registry := target.Registry{TakesUser: true, ExplicitURL: true}
	cmd := &cobra.Command{
		Use:   "check-access [URL] USER REPOSITORY[:TAG|@DIGEST]",
		Short: "Show what a user may do with a repository, and by which rules",
		Long: `Show what a user may do with a repository, and by which rules of policy.access. It
reads only the configuration, the htpasswd file, the accounts, and the teams, so rules can
be tested before a registry uses them. For a user who cannot log in, it still lists the
matching rules.

With a URL, it asks that registry instead. Only administrators may ask about other users.
The URL is never taken from ELLIPTICS_REGISTRY_URL.

USER is a name as in rules: alice, robot:shop-ci, keycloak:ann, or anonymous for
clients without a login. A token may permit less than its user's rules.

With a TAG or a full DIGEST, it also applies policy.pull to that image, and explains why
a pull is refused, or will be within 14 days. That needs access to the storage, or a URL
and the permission to pull the image, which also lets you ask about anonymous.`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			image, err := target.ParseReference(args[1])
			if err != nil {
				return err
			}
			isImage := image.Tag != "" || image.Digest != ""
			user := policy.User{Name: args[0], Groups: groups}
			if user.Name == "anonymous" {
				user.Name = ""
			}
			for i, g := range groups {
				user.Groups[i] = strings.TrimPrefix(g, "group:") // Rules, teams, and pages have this prefix.
				if !strings.Contains(user.Groups[i], ":") {
					return cli.Usagef("--group: bad value %q; expected a group of an issuer, such as keycloak:staff: local groups are in the configuration", g)
				}
			}
			if registry.URL != "" {
				return cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
					return registry.Call(cmd.Context(), func(c *target.Connection) error { return checkRemoteAccess(cmd, c, user, image, json) })
				})(cmd, args)
			}
			registry.WarnOfIgnoredURL(args[0], image.Repository)
			flags.FindInstalled()
			settings, err := flags.Load()
			if err != nil {
				return err
			}
			if err := refuseGroup(settings, args[0]); err != nil {
				return err
			}
			if settings.File == "" && settings.Policy.Access == nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: no configuration file was read, so this answer ignores your registry's rules; add --config FILE")
			}
			for _, mistake := range slices.Concat(settings.Tolerated, settings.Warnings) {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(mistake))
			}
			repository, mirrored := options.FullName(settings, image.Repository)
			refusal, err := whyLoginFails(settings.Config, user.Name)
			if err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: cannot check whether %s exists: %v\n", cli.Printable(user.Name), local.ExplainPermission(err))
			}
			if refusal != "" {
				if a := readAccounts(cmd, settings).Find(user.Name); a != nil {
					user = a.User()
					refusal = ""
				}
			}
			user.TeamSource = readTeams(cmd, settings)
			settings.ProtectFormerCache(&storedMarks{cmd: cmd, settings: settings, answers: make(map[string]bool)})
			list := permissions(settings, user, repository)
			if refusal != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s cannot log in, and has only anonymous access: %s\n", cli.Printable(user.Name), cli.Printable(refusal))
				user = policy.User{}
				for i, anonymous := range permissions(settings, user, repository) {
					list[i].Allowed = anonymous.Allowed
				}
			}
			for _, note := range overridingSettings(settings.Config, repository, list) {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", note)
			}
			if why := whyNoHome(settings.Policy.Access, user.Name); why != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(why))
			}
			warnOfUnknownGroups(cmd, user, list)
			var verdict *pullrules.PullVerdict
			if pull := &list[0]; isImage && pull.Allowed {
				image.Repository = repository
				if verdict, err = checkImage(cmd, settings, user, image, mirrored); err != nil {
					return err
				}
				pull.apply(verdict)
			}
			out := cmd.OutOrStdout()
			if json {
				return (&cli.ReportFlags{JSON: true}).Write(out, list)
			}
			if settings.Policy.Access == nil {
				fmt.Fprintln(out, withoutRules(settings.Config))
			}
			return printAnswer(out, list, verdict)
		},
	}
	flags.AddWithLookup(cmd)
	registry.Attach(cmd)
	cmd.Flags().StringSliceVar(&groups, "group", nil, "a `group` of the user's issuer, such as keycloak:staff; can be repeated")
	cmd.Flags().BoolVar(&json, "json", false, "print JSON instead of a table")
	return cmd
}

func printPermissions(w io.Writer, list []Permission) error {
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
	return new(cli.DigestTable).Print(w, rows)
}

func checkRemoteAccess(cmd *cobra.Command, c *target.Connection, user policy.User, image images.ImageRef, asJSON bool) error {
	request := ops.CheckAccessRequest{User: cmp.Or(user.Name, "anonymous"), Groups: user.Groups, Repository: image.Repository, Reference: cmp.Or(string(image.Digest), image.Tag)}
	result, err := apiclient.Get(cmd.Context(), c.Client, ops.CheckAccess, request)
	if err != nil {
		return err
	}
	warnOfEach(cmd, result.Warnings)
	list := asPermissions(result.Decisions)
	warnOfUnknownGroups(cmd, user, list)
	if request.Reference != "" && len(list) > 0 && list[0].Allowed {
		if result.Verdict == nil {
			return errors.New("the registry sent no verdict for the image; open the image's web page instead")
		}
		list[0].apply(result.Verdict)
	}
	if asJSON {
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), list)
	}
	return printAnswer(cmd.OutOrStdout(), list, result.Verdict)
}

// warnOfUnknownGroups explains why an issuer's user may have access although list shows none.
func warnOfUnknownGroups(cmd *cobra.Command, user policy.User, list []Permission) {
	issuer, _, hasIssuer := strings.Cut(user.Name, ":")
	hasAccess := slices.ContainsFunc(list, func(p Permission) bool { return p.Allowed })
	if hasIssuer && issuer != "robot" && len(user.Groups) == 0 && !hasAccess {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: this answer ignores any groups that the user has at the issuer; to include one, add --group %s:NAME\n", cli.Printable(issuer))
	}
}

// whyLoginFails returns the reason why a user cannot log in with this configuration, or "" if it
// finds no such reason. It cannot check whether a user exists at a token server or an OIDC issuer.
func whyLoginFails(c *config.Config, user string) (string, error) {
	issuer, _, hasIssuer := strings.Cut(user, ":")
	switch {
	case user == "" || c.Auth.Type() == "" || hasIssuer && issuer == "robot":
		return "", nil
	case hasIssuer:
		if !slices.ContainsFunc(c.Auth.OIDC, func(o config.OIDC) bool { return o.Name == issuer }) {
			return fmt.Sprintf("auth.oidc has no issuer named %q", issuer), nil
		}
		return "", nil
	case c.Auth.Token != nil:
		return "", nil
	case c.Auth.HTPasswd == nil:
		return fmt.Sprintf("all users come from auth.oidc, and have names such as %s:%s", c.Auth.OIDC[0].Name, user), nil
	}
	users, _, err := credentials.ReadPasswords(c.Auth.HTPasswd.Path)
	if err != nil {
		return "", err
	}
	if users[user] != nil {
		return "", nil
	}
	return c.Auth.HTPasswd.Path + " has no valid line for this user", nil
}

// overridingSettings finds the actions in list that will be refused although the access rules allow
// them, for example because the registry is read-only. It returns an explanation for each.
func overridingSettings(c *config.Config, repository string, list []Permission) (notes []string) {
	writes := options.Writes{Config: c}
	for _, p := range list {
		if why := writes.WhyRefusedIn(repository, p.Action); p.Allowed && why != "" {
			notes = append(notes, fmt.Sprintf("%s is refused for everyone, because %s", p.Action, why))
		}
	}
	return notes
}

// whyNoHome returns "" unless a rule has homes for the user's issuer, but cannot give one to a user
// with this name.
func whyNoHome(rules *policy.Access, user string) string {
	if rules == nil {
		return ""
	}
	for _, r := range rules.Rules {
		_, hasHome := r.HomeName(user)
		if r.UserFrom != "" && strings.HasPrefix(user, r.UserFrom+":") && !hasHome {
			return fmt.Sprintf("{user} in the rule %q never matches %s, because it needs a name of lower-case letters and digits, with . _ - between them", r.Name, user)
		}
	}
	return ""
}

// refuseGroup returns an error if the argument that should name a user names a group instead.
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

// permissionsOf returns the permissions that a server with these settings applies.
func permissionsOf(s *config.Settings) access.Permissions {
	return access.Permissions{Rules: s.Policy.Access, NoLogins: s.Config.Auth.Type() == ""}
}

// permissions returns the user's permission for each action.
func permissions(s *config.Settings, user policy.User, repository string) []Permission {
	return asPermissions(permissionsOf(s).Decide(user, repository))
}

func asPermissions(decisions []policy.Decision) (list []Permission) {
	for _, d := range decisions {
		list = append(list, Permission{Decision: d})
	}
	return list
}

// withoutRules describes who has which permissions if the configuration has no policy.access.
func withoutRules(c *config.Config) string {
	switch {
	case c.Auth.Type() == "":
		return "There is no policy.access and no auth, so every client has every permission."
	case c.Auth.Token != nil:
		return "There is no policy.access, so only the token server restricts its users. Its rules are not shown here."
	}
	return "There is no policy.access, so every user and robot has every permission, including admin."
}
