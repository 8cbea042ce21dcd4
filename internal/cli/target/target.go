package target

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
)

// ImageOperator is an imageadmin.Operator on the local storage, or an apiclient.Commands.
type ImageOperator interface {
	Resolve(ctx context.Context, repository string) (imageadmin.ResolvedName, error)
	List(ctx context.Context, within images.ImageRef, after string) (*imageadmin.ListPage, error)
	Deleted(ctx context.Context, within string) (*imageadmin.DeletionList, error)
	History(ctx context.Context, image images.ImageRef) (*imageadmin.History, error)
	Space(ctx context.Context, q imageadmin.SpaceQuery) (*imageadmin.SpaceReport, error)
	Remove(ctx context.Context, wanted []images.ImageRef, opt imageadmin.RemoveOptions) (*imageadmin.Removals, error)
	RemoveRepository(ctx context.Context, repository string, opt imageadmin.RemoveOptions, progress imageadmin.Progress) (*imageadmin.RemovedRepository, error)
	Undelete(ctx context.Context, image images.ImageRef, dryRun bool) (*imageadmin.Restoration, error)
	Untagged(ctx context.Context, selection untagged.Selection, onlyTotals bool) (*untagged.Listing, error)
	RemoveUntagged(ctx context.Context, preview *untagged.Listing, progress imageadmin.Progress) (untagged.Result, error)
	RestoreUntagged(ctx context.Context, repository, cleanup string, dryRun bool, progress imageadmin.Progress) (untagged.Result, error)
	Free(ctx context.Context, repository string) (imageadmin.FreedQuota, error)
}

// Registry is the registry of a command: the one at a leading URL, or else the local one, or
// else the one in URLVariable.
type Registry struct {
	NeedsURL  bool // the command cannot open the local storage
	TakesUser bool // the first argument is a user, whose name can look like a host
	// ExplicitURL is for a command that also works without a registry. Neither URLVariable nor a
	// pasted name may redirect it.
	ExplicitURL bool
	// FreeArguments is for a command whose arguments need not name stored images. They may be URLs,
	// and errors get no advice about images.
	FreeArguments bool
	// TakesPastedName lets the URL end in the first argument, despite FreeArguments.
	TakesPastedName bool
	// MayGetSecret keeps the arguments out of suggestions, because one may be a pasted token.
	MayGetSecret bool
	// GivesVerdict reserves exit status 1 for the command's findings. A refused request then has
	// status 3, unless the login is at fault.
	GivesVerdict bool
	// AsksLocalServer is for a command that, without a URL, calls the registry that runs on this
	// machine. It may need a login for that, and never ignores an installed configuration.
	AsksLocalServer bool
	// ForbiddenRemedy is added to a refusal with HTTP status 403.
	ForbiddenRemedy string

	Cmd       *cobra.Command
	checkArgs cobra.PositionalArgs

	URL      string
	local    *config.Settings // set once Run has opened the local registry
	Settings local.Flags
	API      APIFlags
}

// URLHelp ends the help of a command that works both locally and by URL.
const URLHelp = "\n\nWith a URL, the command works from any machine, with the permissions of its login."

// AdminURLHelp replaces URLHelp if a command is only for administrators.
const AdminURLHelp = "\n\nWith a URL, the command works from any machine. The login needs the admin permission."

// Attach defines the flags, and lets the command take a URL before its own arguments. The command's
// Args and RunE do not see that URL.
func (t *Registry) Attach(cmd *cobra.Command) {
	if !t.NeedsURL && cmd.Flags().Lookup("config") == nil {
		t.Settings.AddWithLookup(cmd)
	}
	t.API.Add(cmd.Flags())
	t.Cmd = cmd
	t.checkArgs = cmd.Args
	run := cmd.RunE
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t.URL, args = cutURL(args)
		hasOnlyURL := t.URL != "" && len(args) == 0 && t.fits(args)
		if !t.ExplicitURL {
			args = t.acceptPasted(args)
			if err := t.useDefaultURL(args); err != nil {
				return err
			}
		}
		err := t.check(args)
		if err == nil {
			err = run(cmd, args)
		}
		if hasOnlyURL && len(args) > 0 && cli.ExitStatus(err) == cli.StatusProblems {
			// The path is neither a prefix nor a repository, so the URL is wrong.
			return cli.WithStatus(cli.StatusIncomplete, err)
		}
		return t.suggestCorrection(t.suggestDeleted(t.completeError(t.explainIgnoredURL(err))), args)
	}
}

// check returns a usage error if the arguments after the URL do not fit the command, or if it mixes
// the two ways to reach a registry.
func (t *Registry) check(args []string) error {
	lacksURL := t.URL == "" && t.NeedsURL
	switch {
	case lacksURL && len(args) > 0:
		return errNoURL
	case lacksURL || !t.fits(args):
		return cli.WrongArguments(t.Cmd)
	case !t.FreeArguments && slices.ContainsFunc(args, cli.IsURL):
		return cli.Usagef("the registry's URL must be the first argument")
	case t.URL != "" && t.hasLocalFlag():
		return cli.Usagef("a URL cannot be combined with --config or --data")
	case t.URL == "" && t.hasRemoteFlag():
		return cli.Usagef("--token-file and --ca need the registry's URL as the first argument")
	}
	return nil
}

func (t *Registry) fits(args []string) bool { return t.checkArgs(t.Cmd, args) == nil }

func (t *Registry) hasLocalFlag() bool {
	return t.Cmd.Flags().Changed("config") || t.Cmd.Flags().Changed("data")
}

func (t *Registry) hasRemoteFlag() bool {
	given := t.Cmd.Flags().Changed
	needsToken := given("token-file") && !t.AsksLocalServer
	return needsToken || given("ca")
}

func cutURL(args []string) (address string, rest []string) {
	if len(args) > 0 && cli.IsURL(strings.ToLower(args[0])) {
		return args[0], args[1:]
	}
	return "", args
}

// Call connects to the registry at the URL, calls tool, and gives its error a remedy and an exit
// status.
func (t *Registry) Call(ctx context.Context, tool func(*Connection) error) error {
	c, err := t.API.Connect(ctx, t.URL)
	if err != nil {
		return err
	}
	defer c.Close()
	return t.Explain(tool(c))
}

// Run calls tool with the registry's operator, and gives its error an exit status.
func (t *Registry) Run(cmd *cobra.Command, tool func(ImageOperator) error) error {
	if t.URL != "" {
		return t.Call(cmd.Context(), func(c *Connection) error { return AsProblem(tool(c.Commands())) })
	}
	settings, err := t.Settings.LoadWithoutURL()
	if err != nil {
		return err
	}
	t.local = settings
	return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
		operator := operators.Images(settings, store, nil, t.Settings.UnappliedRetention)
		operator.By = "(" + strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ") + ")"
		if dryRun, _ := cmd.Flags().GetBool("dry-run"); !dryRun && !cli.OnlyReads(cmd) {
			if err := s.Store().Groups().CheckListed(cmd.Context()); err != nil {
				return err
			}
			if operator.Audit, err = local.ImageAuditor(settings); err != nil {
				return err
			}
		}
		return AsProblem(tool(operator))
	})
}

// RunOn is like Run, but first replaces the repository in image with its stored name.
func (t *Registry) RunOn(cmd *cobra.Command, image *images.ImageRef, tool func(ImageOperator) error) error {
	return t.Run(cmd, func(operator ImageOperator) error {
		if image.Repository != "" {
			name, err := operator.Resolve(cmd.Context(), image.Repository)
			if err != nil {
				return err
			}
			image.Repository = name.Repository
		}
		return tool(operator)
	})
}

// ShowStage starts a stage of the progress display, and returns the function that advances it.
func ShowStage(show *cli.Progress, name, unit string) imageadmin.Progress {
	show.Update(cli.Stage{Name: name})
	return func(done, total int) {
		show.Update(cli.Stage{Name: name, Done: int64(done), Total: int64(total), Unit: unit})
	}
}
