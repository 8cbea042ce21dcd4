// Package blockcmd implements the command "block".
package blockcmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Block returns the command "block".
func Block() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "block",
		Short: "Refuse an image and its copies in the whole registry",
		Long: `Refuse an image and its copies in the whole registry. A block deletes nothing, and
"block rm" undoes it.`,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(addCommand(), listCommand(), removeCommand())
	return cmd
}

// operator is a blockadmin.Operator on the local storage, or an apiclient.Blocks.
type operator interface {
	Plan(ctx context.Context, image string, builtOn bool) (*blockadmin.Plan, error)
	Add(ctx context.Context, request blockadmin.Request) (*blockadmin.Plan, error)
	Remove(ctx context.Context, image string, builtOn bool) (*blockadmin.Lifted, error)
	List(ctx context.Context) (*blockadmin.List, error)
}

// registry is the target of a command, with the flag --json.
type registry struct {
	target.Registry
	json bool
}

func (t *registry) addFlags(cmd *cobra.Command, jsonUsage string) {
	t.FreeArguments = true
	t.TakesPastedName = true
	t.ForbiddenRemedy = "use an administrator's login and a registry that accepts changes, or run the command on the server with --config"
	t.Attach(cmd)
	cmd.Flags().BoolVar(&t.json, "json", false, jsonUsage)
}

// localSearchWait is how long a local command waits for its search index, which starts empty.
const localSearchWait = time.Hour

// run calls tool with the registry's operator, and gives its error an exit status.
func (t *registry) run(cmd *cobra.Command, tool func(operator) error) error {
	if t.URL != "" {
		return t.Call(cmd.Context(), func(c *target.Connection) error { return target.AsProblem(tool(c.Blocks())) })
	}
	return t.runLocally(cmd, func(o blockadmin.Operator, _ *config.Settings) error { return tool(o) })
}

// runLocally is like run, for a command without a URL.
func (t *registry) runLocally(cmd *cobra.Command, tool func(blockadmin.Operator, *config.Settings) error) error {
	settings, err := t.Settings.LoadWithoutURL()
	if err != nil {
		return err
	}
	return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
		o := blockadmin.Operator{Images: operators.Images(settings, store, nil, nil), Mirror: operators.Mirror(settings, store, nil)}
		o.Images.By = local.SystemUser()
		if cli.OnlyReads(cmd) {
			return tool(o, settings)
		}
		if o.Images.Audit, err = local.ImageAuditor(settings); err != nil {
			return err
		}
		if settings.Config.Mirror.HasDelay() {
			cache, err := options.OpenMirror(settings, store, slog.Default())
			if err != nil {
				return cli.UsageError{Err: err}
			}
			defer cache.Close()
			o.Mirror = operators.Mirror(settings, store, cache)
		}
		o.Search = search.New(store, search.Options{Wait: localSearchWait})
		defer o.Search.Close()
		return target.AsProblem(tool(o, settings))
	})
}

// text returns the output for people, which --json discards.
func (t *registry) text(cmd *cobra.Command) io.Writer {
	if t.json {
		return io.Discard
	}
	return cli.PrintableLines(cmd.OutOrStdout())
}

// writeJSON prints a result if --json was given.
func (t *registry) writeJSON(cmd *cobra.Command, result any) error {
	return (&cli.ReportFlags{JSON: t.json}).Write(cmd.OutOrStdout(), result)
}

func (t *registry) warn(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		cli.PrintWarning(cmd, cli.Printable(t.CompleteAdvice(warning)))
	}
}

func checkName(name string) error {
	_, err := blockadmin.ParseName(name)
	return target.AsProblem(err)
}

func listCommand() *cobra.Command {
	var t registry
	cmd := &cobra.Command{
		Use:   "list [URL]",
		Short: "List the blocked images",
		Long: `List the blocks of "block add" and of "mirror block", and those that a follower has
adopted from its source.

With a URL, the command works from any machine. Only an administrator sees all blocks.` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return t.run(cmd, func(o operator) error {
				list, err := o.List(cmd.Context())
				if err != nil {
					return err
				}
				if t.json {
					return t.writeJSON(cmd, list)
				}
				if list.OnlyCache {
					cli.PrintWarning(cmd, `without the permission admin, the list has only the blocks of the cache; "ls" marks every blocked tag`)
				}
				return printList(cmd.OutOrStdout(), list)
			})
		}),
	}
	t.addFlags(cmd, "print the list in JSON")
	return cmd
}

func printList(w io.Writer, list *blockadmin.List) error {
	rows := [][]string{{"IMAGE", "COVERS", "SINCE", "BY", "REASON"}}
	for _, e := range list.Images {
		covers := "all copies"
		if e.BuiltOn {
			covers = "built on it"
		}
		if e.Layers > 0 {
			covers = cli.Plural(e.Layers, "layer")
		}
		if e.Incomplete {
			covers += " (incomplete)"
		}
		rows = append(rows, []string{string(e.Digest), covers, e.Since.Format(time.RFC3339), e.By, e.Reason})
	}
	for _, e := range list.Followed {
		rows = append(rows, []string{e.String(), "its repository", e.Since.Format(time.RFC3339), images.FollowActor(e.Source), e.Reason})
	}
	for _, e := range list.Blocked {
		rows = append(rows, []string{e.Image, "the cache", e.Since.Format(time.RFC3339), e.By, e.Reason})
	}
	return new(cli.DigestTable).Print(w, rows)
}

func removeCommand() *cobra.Command {
	var t registry
	var builtOn bool
	cmd := &cobra.Command{
		Use:   "rm [URL] IMAGE",
		Short: "Lift the block of an image and its copies",
		Long: `Lift a block of "block add", so that the registry serves the image and its copies again.
IMAGE is the digest that "block list" prints, or a name of that image. An image that another
block covers stays blocked. To undo this command, run "block add" again.

A block that a follower has adopted from its source can be lifted here only after
"follow promote". "mirror unblock" lifts the blocks of "mirror block".` + target.AdminURLHelp + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			return t.run(cmd, func(o operator) error {
				done, err := o.Remove(cmd.Context(), args[0], builtOn)
				if err != nil {
					return err
				}
				for _, e := range done.Lifted {
					fmt.Fprintln(t.text(cmd), "lifted the block of", e)
				}
				for _, e := range done.Followed {
					fmt.Fprintln(t.text(cmd), "lifted the block of", e)
				}
				t.warn(cmd, done.Notices)
				return t.writeJSON(cmd, done)
			})
		}),
	}
	t.addFlags(cmd, "print what was lifted in JSON")
	cmd.Flags().BoolVar(&builtOn, "built-on", false, "also lift the block of the images that are built on it")
	return cmd
}
