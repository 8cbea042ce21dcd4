package accesscmd

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// User returns the command "user".
func User() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Manage the users who log in with a password",
		Long: `Manage the users who log in with a password. There are two kinds:

Accounts are stored in the registry, and need auth.accounts. Create them from any machine
with "user invite". Their users choose and change their passwords in the browser.

"user add" and "user passwd" edit the file auth.htpasswd.path on the server. A running
registry notices each change immediately. In a cluster, copy the file to the other machines.

Exit status: 0 success, 1 failed, 2 wrong usage or a bad configuration, 3 the registry
at a URL was unreachable or failed, or a removal did not finish.`,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(userInviteCommand(), userSetGroupsCommand(), userAddCommand(), userPasswdCommand(), userRmCommand(), userListCommand())
	return cmd
}

func userAddCommand() *cobra.Command {
	var users userFile
	var source cli.PasswordSource
	var adopt bool
	cmd := &cobra.Command{
		Use:         "add NAME",
		Short:       "Add a user to the password file, and print a generated password",
		Args:        oneNameWithoutURL(`to add a colleague from any machine, run "user invite URL NAME"`),
		Annotations: cli.ReadOnly(),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			if err := htpasswd.CheckName(name); err != nil {
				return cli.UsageError{Err: err}
			}
			return users.setPassword(cmd, &source, access.ActionUserAdd, name, func(password string) error {
				current := readAccounts(cmd, users.settings)
				if current.Find(name) != nil {
					return fmt.Errorf(`%q is the name of an account; choose another name, or remove the account with "user rm"`, name)
				}
				if !adopt && !users.has(name) {
					if err := checkInheritsNothing(cmd, users.settings, name); err != nil {
						return err
					}
				}
				if err := local.CreateFile(users.path, nil, true); err != nil && !errors.Is(err, fs.ErrExist) {
					return err
				}
				if err := htpasswd.Add(cmd.Context(), users.path, name, password); err != nil {
					return err
				}
				warnOfEach(cmd, accounts.CaseWarnings(name, users.with(current)))
				return nil
			})
		},
	}
	users.addFlags(cmd)
	source.AddFlag(cmd)
	cmd.Flags().BoolVar(&adopt, "adopt", false, adoptUsage+"; --file implies it, because it opens no storage")
	return cmd
}

// oneNameWithoutURL checks the arguments of a command that works only on the server.
func oneNameWithoutURL(instead string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > 1 && cli.IsURL(args[0]) {
			return cli.Usagef("this command edits the password file, and takes no URL; %s", instead)
		}
		return cobra.ExactArgs(1)(cmd, args)
	}
}

const accountPasswordHint = `an account changes its password on the Password page, and "user invite URL NAME --reset" replaces a forgotten one`

func userPasswdCommand() *cobra.Command {
	var users userFile
	var source cli.PasswordSource
	cmd := &cobra.Command{
		Use:   "passwd NAME",
		Short: "Change a user's password, which also invalidates the user's tokens",
		Args:  oneNameWithoutURL(accountPasswordHint),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			return users.setPassword(cmd, &source, access.ActionUserPasswd, name, func(password string) error {
				return htpasswd.SetPassword(cmd.Context(), users.path, name, password)
			})
		},
	}
	users.addFlags(cmd)
	source.AddFlag(cmd)
	return cmd
}

// with returns the users of the file and the accounts, by name.
func (f *userFile) with(current *accounts.Snapshot) map[string]policy.User {
	inFile, _, _ := credentials.ReadPasswords(f.path) // The change reports an unreadable file.
	return current.UsersWith(slices.Collect(maps.Keys(inFile)))
}

// UserList is the JSON output of "user list".
type UserList struct {
	Users []policy.Profile `json:"users"`
}

func userListCommand() *cobra.Command {
	var report cli.ReportFlags
	var users userFile
	cmd := &cobra.Command{
		Use:         "list [URL]",
		Short:       "List the users, including accounts and users of issuers, one on each line",
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := users.all(cmd)
			if err != nil {
				return err
			}
			if showsProfiles(cmd, report) {
				return printProfiles(cmd, report, users.profiles(cmd, all))
			}
			printUsers(cmd, slices.Collect(maps.Keys(all)))
			return nil
		},
	}
	users.addFlags(cmd)
	cmd.Flags().BoolVar(&report.JSON, "json", false, "print JSON, with the groups, teams, and last use of each user")
	acceptURL(cmd, new(target.Registry), func(c *target.Connection, _ []string) error {
		if !showsProfiles(cmd, report) {
			return listRemoteUsers(cmd, c)
		}
		profiles, err := c.Profiles(cmd.Context())
		if err != nil {
			return err
		}
		return printProfiles(cmd, report, UserList{profiles})
	})
	return cmd
}

// all returns the users of the file, the accounts, and the known users of issuers, by name.
func (f *userFile) all(cmd *cobra.Command) (map[string]policy.User, error) {
	if err := f.load(); err != nil {
		return nil, err
	}
	var inFile []string
	if f.path != "" {
		passwords, mistakes, err := credentials.ReadPasswords(f.path)
		if err != nil {
			return nil, local.ExplainPermission(err)
		}
		for _, mistake := range mistakes {
			cmd.PrintErrln(mistake)
		}
		inFile = slices.Collect(maps.Keys(passwords))
	} else if len(f.settings.Config.Auth.OIDC) == 0 {
		return nil, f.errNoFile()
	}
	all := readAccounts(cmd, f.settings).UsersWith(inFile)
	for _, name := range readIssuerUsers(cmd, f.settings) {
		all[name] = policy.User{Name: name}
	}
	return all, nil
}

func (f *userFile) profiles(cmd *cobra.Command, users map[string]policy.User) UserList {
	var rules *policy.Access
	if f.settings != nil {
		rules = f.settings.Policy.Access
	}
	current := readTeams(cmd, f.settings)
	list := UserList{Users: []policy.Profile{}}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		user := users[name]
		user.TeamSource = current.Naming(name)
		list.Users = append(list.Users, rules.ProfileOf(user))
	}
	addUsage(cmd, f.settings, list.Users)
	return list
}

func printUsers(cmd *cobra.Command, names []string) {
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		fmt.Fprintln(cmd.OutOrStdout(), cli.Printable(name))
	}
}

// userFile is the htpasswd file that the flags of a command select.
type userFile struct {
	config, path string
	settings     *config.Settings // the loaded configuration; nil if --file names the htpasswd file
}

func (f *userFile) addFlags(cmd *cobra.Command) {
	cli.PathVar(cmd.Flags(), &f.config, "config", "", local.ConfigUsage)
	cli.PathVar(cmd.Flags(), &f.path, "file", "", "htpasswd `file` to use instead of a configuration; \"user add\" creates it")
}

// find determines the htpasswd file from --file or from the configuration, and stores its path in
// f.path. If it loads a configuration, it also sets f.settings.
func (f *userFile) find() error {
	if err := f.load(); err != nil {
		return err
	}
	if f.path != "" {
		return nil
	}
	return f.errNoFile()
}

func (f *userFile) errNoFile() error {
	return cli.Usagef(`%s has no auth.htpasswd; add that section, or write a new configuration with "init"`, f.config)
}

// load is like find, but leaves f.path empty if the configuration has no htpasswd file.
func (f *userFile) load() (err error) {
	switch {
	case f.config != "" && f.path != "":
		return cli.Usagef("--config and --file cannot be combined: the file is auth.htpasswd.path in the configuration")
	case f.path != "":
		return nil
	case f.config == "":
		f.config = local.FindConfig()
		if f.config == "" {
			return cli.Usagef("--config is missing; give the registry's configuration, or an htpasswd file with --file")
		}
	}
	if f.settings, err = local.LoadConfig(f.config); err != nil {
		return cli.UsageError{Err: local.ExplainPermission(err)}
	}
	if passwords := f.settings.Config.Auth.HTPasswd; passwords != nil {
		f.path = passwords.Path
	}
	return nil
}

// change calls edit, which modifies the named user in the htpasswd file. If a configuration was
// loaded, it also records the action in the audit log.
func (f *userFile) change(cmd *cobra.Command, action, name string, edit func() error) (err error) {
	// A name with a colon may be NAME:PASSWORD, so reject it before it reaches an error message or
	// the audit log. htpasswd.CheckName would be too strict here, because another program may have
	// added a user whose name fails that check.
	if strings.Contains(name, ":") {
		return errors.New("a user name cannot contain a colon; give the name without a password")
	}
	if f.settings == nil {
		err = edit()
	} else {
		err = local.WithAudit(f.settings, false, &access.Record{Action: action, For: name}, edit)
	}
	switch {
	case errors.Is(err, htpasswd.ErrExists):
		return fmt.Errorf(`the user %q already exists; change the password with "user passwd"`, name)
	case errors.Is(err, htpasswd.ErrNotFound) && action == access.ActionUserPasswd && mayHaveAccounts(f.settings):
		return fmt.Errorf("there is no user %q in %s; %s", name, f.path, accountPasswordHint)
	case errors.Is(err, htpasswd.ErrNotFound):
		return f.noUser(name)
	case errors.Is(err, syscall.EROFS), errors.Is(err, syscall.EBUSY):
		return fmt.Errorf("%w; the file is mounted or read-only, so change its original with --file, or mount its directory", err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w; run this command as root", err)
	case err == nil && f.settings != nil && len(f.settings.Storage.Cluster) > 0:
		cmd.PrintErrf("copy %s to the other machines of the cluster\n", f.path)
	}
	return err
}

func (f *userFile) noUser(name string) error {
	return fmt.Errorf(`there is no user %q in %s; see "user list"`, name, f.path)
}

// setPassword gets a password, stores it with write, and shows it if it was generated.
func (f *userFile) setPassword(cmd *cobra.Command, source *cli.PasswordSource, action string, name string, write func(password string) error) error {
	if err := f.find(); err != nil {
		return err
	}
	password, err := source.Get(cmd)
	if err != nil {
		return err
	}
	if err := f.change(cmd, action, name, func() error { return write(password) }); err != nil {
		return err
	}
	return source.Show(cmd, name, password)
}
