package main

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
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
	RestoreUntagged(ctx context.Context, repository string, dryRun bool, progress imageadmin.Progress) (untagged.Result, error)
	Free(ctx context.Context, repository string) (imageadmin.FreedQuota, error)
}

// registryTarget is the registry of a daily command: the one at a leading URL, or else the local
// one. No environment variable sets the URL, because it could redirect an existing script.
type registryTarget struct {
	url      string
	settings settingsFlags
	api      apiFlags
}

const urlHelp = "\n\nWith a URL, the command works from any machine, with the permissions of its login."

// attach defines the flags, and lets the command take a URL before its own arguments.
func (t *registryTarget) attach(cmd *cobra.Command) {
	t.settings.addWithLookup(cmd)
	t.api.add(cmd.Flags())
	check := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		_, args = cutURL(args)
		return check(cmd, args)
	}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t.url, args = cutURL(args)
		if slices.ContainsFunc(args, cli.IsURL) {
			return cli.Usagef("the registry's URL must be the first argument")
		}
		if err := checkTarget(cmd, t.url != ""); err != nil {
			return err
		}
		err := run(cmd, args)
		if t.url == "" && len(args) > 0 {
			return suggestScheme(err, args[0])
		}
		return err
	}
}

// bareAddress matches a registry's address as "docker login" takes it.
var bareAddress = regexp.MustCompile(`^(localhost|[\w-]+(\.[\w-]+)+)(:[0-9]+)?$`)

// suggestScheme adds a hint to a usage error if the first argument looks like a URL without its
// scheme. Such an argument is also a valid image name, so it cannot be refused in advance.
func suggestScheme(err error, first string) error {
	if !errors.As(err, new(cli.UsageError)) || !bareAddress.MatchString(first) {
		return err
	}
	return cli.Usagef("%w; if %s is the registry, put https:// or http:// before it", err, first)
}

func cutURL(args []string) (address string, rest []string) {
	if len(args) > 0 && cli.IsURL(args[0]) {
		return args[0], args[1:]
	}
	return "", args
}

// run calls tool with the registry's operator, and gives its error an exit status.
func (t *registryTarget) run(cmd *cobra.Command, tool func(imageOperator) error) error {
	if t.url != "" {
		return t.runRemotely(cmd, func(remote apiclient.Commands) error { return tool(remote) })
	}
	settings, err := t.settings.loadWithoutURL()
	if err != nil {
		return err
	}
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

func (t *registryTarget) runRemotely(cmd *cobra.Command, tool func(apiclient.Commands) error) error {
	client, _, err := t.api.connect(cmd.Context(), t.url)
	if err != nil {
		return err
	}
	defer client.Close()
	err = tool(client.Commands())
	if apiclient.Status(err) == http.StatusForbidden {
		return cli.UsageError{Err: err}
	}
	return asProblem(t.api.explain(err))
}

// showStage starts a stage of the progress display, and returns the function that advances it.
func showStage(show *cli.Progress, name, unit string) imageadmin.Progress {
	show.Update(cli.Stage{Name: name})
	return func(done, total int) {
		show.Update(cli.Stage{Name: name, Done: int64(done), Total: int64(total), Unit: unit})
	}
}

// checkTarget returns a usage error if a command mixes the two ways to reach a registry: --config
// and --data cannot be used with a URL, and --token-file and --ca require a URL.
func checkTarget(cmd *cobra.Command, hasURL bool) error {
	switch given := cmd.Flags().Changed; {
	case hasURL && (given("config") || given("data")):
		return cli.Usagef("a URL cannot be combined with --config or --data")
	case !hasURL && (given("token-file") || given("ca")):
		return cli.Usagef("--token-file and --ca need the registry's URL as the first argument")
	}
	return nil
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
