package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

const importV1Help = `Import images from docker-registry 0.9 with the Elliptics driver. Arguments select
repositories or tags, written as for docker pull: ubuntu, team/app:1.0. The default is
all images.

Both registries can keep running, and the old one is not changed. Running the command
again resumes an interrupted import, or adds new images. Tags that were pushed to the
new registry are kept.

By default, the old images are read from the cluster, groups, and namespace in --config.
To read them from elsewhere, use --source-config, which accepts the old registry's own
configuration file, or the other --source- flags.

Each image is verified while it is read. Damaged images are reported and skipped.
Private repositories would lose their protection, so they are skipped without --yes.

Repositories in the namespace "library" are imported under two names, such as ubuntu and
library/ubuntu. Docker requests the first from a private registry, and the second from a
mirror of Docker Hub.` + cli.ExitHelp

const importV1Examples = `  elliptics-registry import-v1 --config config.yml --dry-run
  elliptics-registry import-v1 --config config.yml ubuntu team/app:1.0
  elliptics-registry import-v1 --config new.yml --source-config old.yml --rate 50MiB --report report.json`

// importV1Flags are the flags of "import-v1".
type importV1Flags struct {
	settings local.Flags

	sourceConfig    string
	sourceNodes     []string
	sourceGroups    []string
	sourceNamespace string

	format, library   string
	rename            []string
	dryRun, overwrite bool
	includePurged     bool
	includePrivate    bool
	jobs              int
	rate              cli.ByteRate
	report            cli.ReportFlags
}

// ImportV1 returns the command "import-v1".
func ImportV1() *cobra.Command {
	var f importV1Flags
	cmd := &cobra.Command{
		Use:     "import-v1 [REPOSITORY[:TAG] ...]",
		Short:   "Import images from docker-registry 0.9",
		Long:    importV1Help,
		Example: importV1Examples,
		RunE:    cli.WithExitStatus(func(cmd *cobra.Command, args []string) error { return f.run(cmd, args) }),
	}
	f.settings.AddWithLookup(cmd)
	fs := cmd.Flags()
	fs.StringVar(&f.sourceConfig, "source-config", "", "configuration `file` of the old registry's storage")
	fs.StringSliceVar(&f.sourceNodes, "source-nodes", nil, "nodes of the old registry, `host:port:family`")
	fs.StringSliceVar(&f.sourceGroups, "source-groups", nil, "`groups` of the old registry")
	fs.StringVar(&f.sourceNamespace, "source-namespace", "", "`namespace` of the old registry")
	fs.StringVar(&f.format, "format", string(importv1.Docker), "`kind` of manifests: docker (schema 2) or oci")
	cli.OfferValues(cmd, "format", importv1.Docker, importv1.OCI)
	fs.StringVar(&f.library, "library", string(importv1.LibraryBoth), "`names` of library repositories: short (ubuntu), full (library/ubuntu) or both")
	cli.OfferValues(cmd, "library", importv1.LibraryShort, importv1.LibraryFull, importv1.LibraryBoth)
	fs.StringArrayVar(&f.rename, "rename", nil, "rename a repository, as `OLD=NEW`; can be repeated")
	fs.BoolVar(&f.overwrite, "overwrite", false, "also replace tags that were pushed to the new registry")
	fs.BoolVar(&f.includePurged, "include-purged", false, includePurgedUsage)
	fs.BoolVar(&f.includePrivate, "yes", false, "also import private repositories, which then have only this registry's access rules")
	cli.DryRunVar(fs, &f.dryRun, "only list what would be imported, without reading layers")
	fs.IntVar(&f.jobs, "jobs", 4, "`number` of layers to convert in parallel; each takes 20 MiB of memory")
	f.rate.AddFlags(cmd, "the old registry")
	f.report.AddFlags(cmd, "print only what failed")
	return cmd
}

func (f *importV1Flags) run(cmd *cobra.Command, args []string) (err error) {
	opt, err := f.options()
	if err != nil {
		return err
	}
	var selected []importv1.Selection
	for _, a := range args {
		s, err := importv1.ParseSelection(a)
		if err != nil {
			return cli.UsageError{Err: err}
		}
		selected = append(selected, s)
	}
	if err := f.report.Check(); err != nil {
		return err
	}
	load := f.settings.Load
	if !f.elsewhere() { // The old images are in the new registry's storage, so that storage must exist.
		load = f.settings.LoadExisting
	}
	settings, err := load()
	if err != nil {
		return err
	}
	return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) (err error) {
		source, closeSource, err := f.source(cmd.Context(), s)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, closeSource()) }()
		if !f.dryRun {
			if err := local.AuditImport(settings, store); err != nil {
				return err
			}
			gc.New(store, gc.Options{}).InitCursors(cmd.Context())
		}
		target := importv1.NewTarget(store)
		target.IncludePurged = f.includePurged
		return f.runImport(cmd, importv1.New(source, target, opt), selected)
	})
}

// runImport plans and runs the import, shows its progress, and prints the reports.
func (f *importV1Flags) runImport(cmd *cobra.Command, im *importv1.Importer, selected []importv1.Selection) error {
	show := cli.StartProgress(cmd, f.report.Quiet)
	defer show.End()
	show.Follow(func() cli.Stage { return importStage(im.Progress()) })
	plan, err := im.Plan(cmd.Context(), selected)
	if err != nil {
		return err
	}
	report := plan.Report
	var ended error
	if !f.dryRun {
		report, ended = im.Run(cmd.Context(), plan)
	}
	show.End()
	if errors.Is(ended, context.Canceled) {
		ended = errors.New("interrupted; to continue, run the same command again")
	}
	printImport(f.report.Text(cmd.OutOrStdout()), report, f.report.Quiet)
	if err := f.report.Write(cmd.OutOrStdout(), report); err != nil {
		return errors.Join(ended, err)
	}
	if n := report.Count(importv1.Failed); n > 0 && ended == nil {
		return cli.ProblemsError{Err: fmt.Errorf("%d of %d tags cannot be imported for the reasons above", n, len(report.Tags))}
	}
	return ended
}

func (f *importV1Flags) options() (importv1.Options, error) {
	opt := importv1.Options{
		Format: importv1.Format(f.format), Library: importv1.LibraryNames(f.library),
		Overwrite: f.overwrite, IncludePrivate: f.includePrivate, Jobs: f.jobs, Rate: int64(f.rate), Rename: make(map[string]string),
	}
	switch opt.Format {
	case importv1.Docker, importv1.OCI:
	default:
		return opt, cli.Usagef("--format: bad value %q; expected docker or oci", f.format)
	}
	switch opt.Library {
	case importv1.LibraryBoth, importv1.LibraryShort, importv1.LibraryFull:
	default:
		return opt, cli.Usagef("--library: bad value %q; expected short, full or both", f.library)
	}
	if f.sourceConfig != "" && len(f.sourceNodes) > 0 {
		return opt, cli.Usagef("--source-config and --source-nodes cannot be combined")
	}
	if f.jobs < 1 || f.jobs > 64 {
		return opt, cli.Usagef("--jobs: bad value %d; expected a number from 1 to 64", f.jobs)
	}
	for _, r := range f.rename {
		from, to, ok := strings.Cut(r, "=")
		old, err := v1.ParseRepository(from)
		if !ok || to == "" || err != nil {
			return opt, cli.Usagef("--rename: bad value %q; expected OLD=NEW, such as team/App=team/app", r)
		}
		opt.Rename[old.String()] = to
	}
	return opt, nil
}

// elsewhere reports whether the flags place the old registry in a different Elliptics cluster from
// the new registry.
func (f *importV1Flags) elsewhere() bool { return f.sourceConfig != "" || len(f.sourceNodes) > 0 }

// source opens the storage of the old registry. By default, that storage is in the same Elliptics
// cluster as the new registry's storage s.
func (f *importV1Flags) source(ctx context.Context, s *backend.Storage) (store *v1.Store, closeIt func() error, err error) {
	client := s.Client
	p := s.Parameters
	closeIt = func() error { return nil }
	if f.elsewhere() {
		if p, err = f.sourceParameters(); err == nil {
			err = local.CheckStore(p)
		}
		if err != nil {
			return nil, nil, err
		}
		other, err := backend.OpenForTool(ctx, p, slog.Default())
		if err != nil {
			return nil, nil, fmt.Errorf("old registry: %w", err)
		}
		client, closeIt = other.Client, other.Close
	}
	if err := f.override(&p); err != nil {
		return nil, nil, errors.Join(err, closeIt())
	}
	wait, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	if err := client.Wait(wait, p.Groups...); err != nil {
		slog.Warn("some groups of the old registry cannot be reached", "error", err)
	}
	return v1.New(client.NewSession(p.Groups...).WithNamespace(p.Namespace)), closeIt, nil
}

// sourceTimeout limits the wait for connections to all Elliptics groups of the old registry. The
// import continues after the timeout, because images can be read even if some groups are
// unreachable.
const sourceTimeout = 30 * time.Second

// override replaces the Elliptics groups and the namespace in p with those that the flags give for
// the old registry.
func (f *importV1Flags) override(p *config.Parameters) error {
	if len(f.sourceGroups) > 0 {
		groups, err := config.ParseGroups(strings.Join(f.sourceGroups, " "))
		if err != nil {
			return cli.Usagef("--source-groups: %w", err)
		}
		p.Groups = groups
	}
	if f.sourceNamespace != "" {
		p.Namespace = f.sourceNamespace
	}
	return nil
}

func (f *importV1Flags) sourceParameters() (config.Parameters, error) {
	if f.sourceConfig != "" {
		settings, err := config.Load(f.sourceConfig)
		if err != nil {
			return config.Parameters{}, cli.UsageError{Err: err}
		}
		return settings.Storage, nil
	}
	p, err := config.ParseParameters(map[string]any{"nodes": f.sourceNodes})
	if err != nil {
		return p, cli.Usagef("--source-nodes: %w", err)
	}
	return p, nil
}
