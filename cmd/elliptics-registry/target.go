package main

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// imageOperator is an imageadmin.Operator on the local storage, or an apiclient.Commands.
type imageOperator interface {
	Resolve(ctx context.Context, repository string) (imageadmin.ResolvedName, error)
	List(ctx context.Context, within images.ImageRef, after string) (*imageadmin.ListPage, error)
	History(ctx context.Context, image images.ImageRef) (*imageadmin.History, error)
	Space(ctx context.Context, q imageadmin.SpaceQuery) (*imageadmin.SpaceReport, error)
	Remove(ctx context.Context, wanted []images.ImageRef, dryRun bool) (*imageadmin.Removals, error)
	RemoveRepository(ctx context.Context, repository string, dryRun bool, progress imageadmin.Progress) (*imageadmin.RemovedRepository, error)
	Undelete(ctx context.Context, image images.ImageRef, dryRun bool) (*imageadmin.Restoration, error)
	Untagged(ctx context.Context, repository string, onlyTotals bool) (*untagged.Listing, error)
	RemoveUntagged(ctx context.Context, preview *untagged.Listing, progress imageadmin.Progress) (untagged.Result, error)
	RestoreUntagged(ctx context.Context, repository, cleanup string, dryRun bool, progress imageadmin.Progress) (untagged.Result, error)
	Free(ctx context.Context, repository string) (imageadmin.FreedQuota, error)
}

// registryTarget is the registry of a command: the one at a leading URL, or else the local one, or
// else the one in urlVariable.
type registryTarget struct {
	family    commandFamily
	needsURL  bool // the command cannot open the local storage
	takesUser bool // the first argument is a user, whose name can look like a host
	// explicitURL is for a command that also works without a registry. Neither urlVariable nor a
	// pasted name may redirect it.
	explicitURL bool

	cmd       *cobra.Command
	checkArgs cobra.PositionalArgs

	url      string
	local    *config.Settings // set once run has opened the local registry
	settings settingsFlags
	api      apiFlags
}

const urlHelp = "\n\nWith a URL, the command works from any machine, with the permissions of its login."

const adminURLHelp = "\n\nWith a URL, the command works from any machine. The login needs the admin permission."

// attach defines the flags, and lets the command take a URL before its own arguments. The command's
// Args and RunE do not see that URL.
func (t *registryTarget) attach(cmd *cobra.Command) {
	if !t.needsURL && cmd.Flags().Lookup("config") == nil {
		t.settings.addWithLookup(cmd)
	}
	t.api.add(cmd.Flags())
	t.cmd = cmd
	t.checkArgs = cmd.Args
	run := cmd.RunE
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t.url, args = cutURL(args)
		hasOnlyURL := t.url != "" && len(args) == 0 && t.fits(args)
		if !t.explicitURL {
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
			// The path is neither a prefix nor a repository, and scripts rely on this status.
			return cli.WithStatus(exitStatuses[t.family].wrongURL, err)
		}
		return t.suggestCorrection(t.completeError(t.explainIgnoredURL(err)), args)
	}
}

// check returns a usage error if the arguments after the URL do not fit the command, or if it mixes
// the two ways to reach a registry.
func (t *registryTarget) check(args []string) error {
	lacksURL := t.url == "" && t.needsURL
	switch {
	case lacksURL && len(args) > 0:
		return errNoURL
	case lacksURL || !t.fits(args):
		return cli.WrongArguments(t.cmd)
	case t.family == dailyFamily && slices.ContainsFunc(args, cli.IsURL):
		return cli.Usagef("the registry's URL must be the first argument")
	case t.url != "" && t.hasLocalFlag():
		return cli.Usagef("a URL cannot be combined with --config or --data")
	case t.url == "" && t.hasRemoteFlag():
		return cli.Usagef("--token-file and --ca need the registry's URL as the first argument")
	}
	return nil
}

func (t *registryTarget) fits(args []string) bool { return t.checkArgs(t.cmd, args) == nil }

func (t *registryTarget) hasLocalFlag() bool {
	return t.cmd.Flags().Changed("config") || t.cmd.Flags().Changed("data")
}

func (t *registryTarget) hasRemoteFlag() bool {
	given := t.cmd.Flags().Changed
	needsToken := given("token-file") && t.family != statusFamily // A local status may need a login.
	return needsToken || given("ca")
}

func cutURL(args []string) (address string, rest []string) {
	if len(args) > 0 && cli.IsURL(strings.ToLower(args[0])) {
		return args[0], args[1:]
	}
	return "", args
}

// call connects to the registry at the URL, calls tool, and gives its error a remedy and an exit
// status.
func (t *registryTarget) call(ctx context.Context, tool func(*connection) error) error {
	c, err := t.api.connect(ctx, t.url)
	if err != nil {
		return err
	}
	defer c.Close()
	return t.explain(tool(c))
}

// run calls tool with the registry's operator, and gives its error an exit status.
func (t *registryTarget) run(cmd *cobra.Command, tool func(imageOperator) error) error {
	if t.url != "" {
		return t.call(cmd.Context(), func(c *connection) error { return asProblem(tool(c.Commands())) })
	}
	settings, err := t.settings.loadWithoutURL()
	if err != nil {
		return err
	}
	t.local = settings
	return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
		operator := imageadmin.Operator{
			Store:       store,
			FullName:    func(repository string) (string, bool) { return options.FullName(settings, repository) },
			MirrorSpace: int64(settings.Config.Mirror.Space),
			By:          "(" + strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ") + ")",
		}
		if dryRun, _ := cmd.Flags().GetBool("dry-run"); !dryRun && !onlyReads(cmd) {
			if operator.Audit, err = imageAuditor(settings); err != nil {
				return err
			}
		}
		return asProblem(tool(operator))
	})
}

// runOn is like run, but first replaces the repository in image with its stored name.
func (t *registryTarget) runOn(cmd *cobra.Command, image *images.ImageRef, tool func(imageOperator) error) error {
	return t.run(cmd, func(operator imageOperator) error {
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

// showStage starts a stage of the progress display, and returns the function that advances it.
func showStage(show *cli.Progress, name, unit string) imageadmin.Progress {
	show.Update(cli.Stage{Name: name})
	return func(done, total int) {
		show.Update(cli.Stage{Name: name, Done: int64(done), Total: int64(total), Unit: unit})
	}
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
