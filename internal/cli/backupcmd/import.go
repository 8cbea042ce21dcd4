package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/lastuse"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const importHelp = `Import images with their digests, tags, and referrers. SOURCE is one of:

  - the URL of a running registry, such as Harbor, Distribution, or zot
  - a directory or a tar archive with one or more OCI image layouts, as written by
    "export", zot, skopeo, docker save, or cosign save
  - a directory with dated exports from "export --snapshot", of which the newest is used,
    unless it seems to be from a registry that has lost its data
  - the rootdirectory of CNCF Distribution (registry:2 or registry:3) with the
    filesystem driver, often /var/lib/registry
  - s3://BUCKET/PREFIX with the rootdirectory of Distribution's s3 driver, or with this
    program's backup; the endpoint and the credentials come from AWS_* variables, or
    from the configuration if its bucket section names the same bucket

Registries can keep running. Content that the registry already has is skipped, so
running the command again resumes an interrupted import, or adds new images from the
source. Every digest is verified, and manifests are not modified.

REPOSITORY arguments select those repositories and the ones nested below them. A single
layout has no repository name, so REPOSITORY gives it one. If several images in such a
layout have the same tag, each is imported below REPOSITORY under its own name, such as
team/alpine and team/busybox.

From a running registry, tagged images and their referrers are imported. From Harbor or
an elliptics-registry, the untagged images follow, unless --tags is given. If the source
does not list its repositories, name each of them. The login comes from "docker login",
or from --username and --password-file.

Purged manifests and blobs are skipped and listed, unless --include-purged is given.
Tags that were pushed to this registry are kept, unless --overwrite is given. Importing
a backup also restores tag histories and, with --tokens, the tokens. Anything that
cannot be imported is listed, and makes the exit status 1. So does a REPOSITORY or a
pattern that selects nothing.

Retention orders imported tags by their original pushes. If the source does not reveal
these times, as with an OCI layout, the tags become the newest. If a rule would then
delete a tag that was pushed here, or if a shared budget would delete a tag of another
repository, the command names that tag and skips the repository, unless --yes is given.
A dry run checks neither quotas nor immutable tags.

With --logins-only, the command restores no images, but the accounts, teams, tokens, and
blocks from an export or from a bucket's newest snapshot, as a failover needs. From a bucket,
it also applies the revocations, and restores the approved exceptions. It lists each login
that it skips, such as one that this registry has removed, and then exits with status 1.
It also lists the logins that exist only here, or that differ from the source.

Without SOURCE, the command converts the registry's own storage in place from the layout
of CNCF Distribution, which the storage driver uses. Layers are not copied. The
conversion cannot be undone, so copy the data first. On a terminal, the command asks
for confirmation unless you pass --yes.` + cli.ExitHelp

const importExamples = `  elliptics-registry import https://harbor.example.com shop --tags 'v*'
  elliptics-registry import /var/lib/registry --dry-run
  elliptics-registry import backup/2026-12-20T03-00-00Z team/app
  elliptics-registry import s3://images/production team/app --at 2026-12-20T09:00
  elliptics-registry import s3://images-hq/production --logins-only
  elliptics-registry import image.tar team/app
  elliptics-registry import --config config.yml`

// importFlags are the flags of "import".
type importFlags struct {
	restored *tokens.Tally // nil without --tokens

	settings local.Flags
	report   cli.ReportFlags
	rate     cli.ByteRate
	options  importer.Options
	registry registryFlags
	choice   restore.Choice
	tokens   bool

	loginsOnly bool
}

// Import returns the command "import".
func Import() *cobra.Command {
	var f importFlags
	cmd := &cobra.Command{
		Use:     "import [SOURCE] [REPOSITORY ...]",
		Short:   "Import images from another registry, OCI layouts, or a backup",
		Long:    importHelp,
		Example: importExamples,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if f.loginsOnly {
				return f.importLogins(cmd, args)
			}
			isBucket := len(args) > 0 && s3.IsURL(args[0])
			if !isBucket && f.choice != (restore.Choice{}) {
				return cli.Usagef("--at and --snapshot need a bucket as the SOURCE, as in s3://images/production; to select a dated export, name its directory")
			}
			if len(args) == 0 || !cli.HasScheme(args[0]) || isBucket {
				if err := f.registry.checkUnused(); err != nil {
					return err
				}
			}
			if len(args) == 0 || len(args) == 1 && f.isOwnStore(args[0]) {
				return f.convert(cmd)
			}
			return f.run(cmd, args[0], args[1:])
		}),
	}
	f.settings.AddWithLookup(cmd)
	f.report.AddFlags(cmd, "print only what failed")
	f.rate.AddFlags(cmd, "the source")
	f.registry.add(cmd)
	fs := cmd.Flags()
	fs.BoolVar(&f.options.Overwrite, "overwrite", false, "also replace tags that were pushed to this registry")
	fs.BoolVar(&f.options.Displace, "yes", false, "also import the repositories that would make retention delete existing tags; without SOURCE, convert without asking")
	fs.BoolVar(&f.options.IncludePurged, "include-purged", false, includePurgedUsage)
	fs.BoolVar(&f.options.NoTags, "no-tags", false, "import the images without setting tags, as to restore the layers of an earlier export")
	cli.DryRunVar(fs, &f.options.DryRun, "only list what would be imported")
	fs.BoolVar(&f.options.Verify, "verify", false, "read and verify the whole source, including what this registry already has")
	fs.BoolVar(&f.tokens, "tokens", false, "also restore tokens, accounts, and teams that were not revoked; only use this if nobody could have modified the backup")
	fs.BoolVar(&f.loginsOnly, "logins-only", false, "restore only tokens, accounts, teams, blocks, and approved exceptions, as for a failover; only use this if nobody could have modified the backup")
	choiceVars(fs, &f.choice)
	cli.JobsVar(fs, &f.options.Jobs)
	return cmd
}

func (f *importFlags) run(cmd *cobra.Command, name string, repositories []string) (err error) {
	for _, r := range repositories {
		if err := target.CheckRepository(r); err != nil {
			return err
		}
	}
	if err := errors.Join(cli.CheckJobs(f.options.Jobs), f.report.Check()); err != nil {
		return err
	}
	f.options.Repositories, f.options.Rate = repositories, int64(f.rate)
	if s3.IsURL(name) {
		return f.importBucket(cmd, name)
	}
	if cli.HasScheme(name) {
		return f.importRegistry(cmd, name)
	}
	if name, err = export.ToRestore(cmd.Context(), name); err != nil {
		return cli.UsageError{Err: err}
	}
	source, err := export.Open(cmd.Context(), name)
	// The argument is not an existing file, so the user may have meant a registry's host name.
	if errors.Is(err, os.ErrNotExist) && !filepath.IsAbs(name) {
		if strings.Contains(name, "@") { // Do not echo a name that may contain a password.
			err = errors.New("the SOURCE is not a file or directory")
		}
		return cli.Usagef("%v; a running registry needs a URL, such as https://registry.example.com", err)
	}
	if err != nil {
		return cli.UsageError{Err: local.ExplainPermission(err)}
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	names, err := source.Repositories(cmd.Context())
	if err != nil {
		return local.ExplainPermission(err)
	}
	// The user must supply a repository name if the source has none, as with a single OCI layout.
	// All names of such a source are placeholders (see importer.Unnamed). A placeholder begins with
	// ".", which sorts before any real name. So if the last name is a placeholder, all of them are.
	if len(names) > 0 && importer.IsUnnamed(names[len(names)-1]) {
		if len(repositories) != 1 {
			return cli.Usagef("%s is a single layout without a name; choose one: import %s team/app", name, name)
		}
		f.options.Repositories, f.options.As = nil, repositories[0]
	}
	return f.importInto(cmd, func(store *images.Store) *importer.Importer { return importer.New(source, store, f.options) })
}

// importInto opens the registry's storage, and runs an importer on it.
func (f *importFlags) importInto(cmd *cobra.Command, newImporter func(*images.Store) *importer.Importer) (err error) {
	load := f.settings.LoadExisting
	// Require an existing store, except in two cases. If --data or --config is given, the import
	// may create the store there, as when it fills a new registry from a backup. A dry run can use
	// a temporary store.
	if f.settings.Given("data") || f.settings.Given("config") || f.options.DryRun {
		f.settings.FindInstalled()
		load = f.settings.Load
	}
	settings, err := load()
	if err != nil {
		return err
	}
	if f.options.DryRun {
		remove, tempErr := useTempStore(&settings.Storage)
		if tempErr != nil {
			return tempErr
		}
		defer func() { err = errors.Join(err, remove()) }()
	}
	return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
		if !f.options.DryRun {
			if err := local.AuditImport(settings, store); err != nil {
				return err
			}
			gc.New(store, gc.Options{}).InitCursors(cmd.Context())
		}
		if f.tokens {
			f.restored = tokens.NewTally(tokens.New(s.Store(), tokens.Options{}))
			f.options.Tokens = requiringRules(settings, isUnprotectedTeam(settings), f.restored.Restore)
			f.options.CheckToken = func(stored []byte) error { return checkTeamIsClosed(settings.Policy.Access, stored) }
			f.options.Uses = func(ctx context.Context, saved []*statefile.Entry) error {
				return lastuse.Restore(ctx, s.Store(), saved)
			}
		}
		if err := f.findRetention(cmd.Context(), store, settings); err != nil {
			return err
		}
		if settings.Config.Bucket.Local > 0 {
			f.options.Room = bucket.NewRoom(store, s.Headroom)
		}
		return f.explainFullDisk(cmd.Context(), f.runImport(cmd, newImporter(store), settings.Policy.Access))
	})
}

// findRetention gives the importer the retention rules that the registry will apply.
func (f *importFlags) findRetention(ctx context.Context, store *images.Store, settings *config.Settings) (err error) {
	rules := *settings.Policy
	if len(f.settings.UnappliedRetention) > 0 {
		rules.Retention = f.settings.UnappliedRetention
	}
	if len(rules.Retention) == 0 {
		if rules.Retention, err = registry.RecordedRetention(settings); err != nil {
			return err
		}
	}
	if len(rules.Retention) > 0 {
		f.options.Retention = &rules
	}
	f.options.TeamRetention, _ = teamretention.Stored(ctx, store.Records()) // Unreadable rules delete nothing.
	return nil
}

// explainFullDisk adds advice to a "disk full" error from an import. It does so only if
// bucket.local is set, because the user then expects the registry to make room by evicting layers
// to the bucket. In all other cases, it returns err unchanged.
func (f *importFlags) explainFullDisk(ctx context.Context, err error) error {
	if !kv.IsNoSpace(err) || f.options.Room == nil {
		return err
	}
	if evicts, _ := f.options.Room.Backlog(ctx); evicts {
		return fmt.Errorf(`%w; each image must fit on the disk, and "bucket status" shows whether eviction works`, err)
	}
	return fmt.Errorf("%w; only a running registry evicts layers, so start the registry, and import again", err)
}

// useTempStore points p at a temporary directory if the configured data directory holds no store
// yet, so that a dry run does not create a store there. The returned function removes the temporary
// directory.
func useTempStore(p *config.Parameters) (remove func() error, err error) {
	remove = func() error { return nil }
	if p.Embedded == "" {
		return remove, nil
	}
	there, err := node.Groups(p.Embedded)
	if err != nil {
		return remove, err
	}
	if len(there) > 0 {
		return remove, nil
	}
	dir, err := os.MkdirTemp("", "elliptics-registry-dry-run-")
	if err != nil {
		return nil, err
	}
	p.Embedded = dir
	return func() error { return os.RemoveAll(dir) }, nil
}

func (f *importFlags) runImport(cmd *cobra.Command, im *importer.Importer, rules *policy.Access) error {
	show := cli.StartProgress(cmd, f.report.Quiet)
	defer show.End()
	show.Follow(func() cli.Stage { return cli.TransferStage("importing", im.Progress()) })
	report, ended := im.Run(cmd.Context())
	show.End()
	if errors.Is(ended, importer.ErrNoRepository) {
		return cli.ProblemsError{Err: ended}
	}
	if errors.Is(ended, context.Canceled) {
		ended = errors.New("interrupted; to continue, run the same command again")
	}
	if ended == nil || len(report.Repositories) > 0 || report.ProblemCount > 0 {
		printImported(f.report.Text(cmd.OutOrStdout()), report, f.report.Quiet)
		printTally(f.report.Text(cmd.OutOrStdout()), f.restored, f.report.Quiet || report.DryRun)
	}
	warnOfUnreadable(cmd, report, rules)
	if err := f.report.Write(cmd.OutOrStdout(), report); err != nil {
		return errors.Join(ended, err)
	}
	if ended != nil {
		return ended
	}
	if n := report.ProblemCount; n > 0 {
		return cli.ProblemsError{Err: fmt.Errorf("cannot import %s for the reasons above", cli.Plural(n, "item"))}
	}
	return nil
}

// warnOfUnreadable warns if the access rules hide imported repositories from everybody.
func warnOfUnreadable(cmd *cobra.Command, report *importer.Report, rules *policy.Access) {
	if rules == nil {
		return
	}
	var hidden []string
	for _, r := range report.Repositories {
		if r.Manifests > 0 && !rules.HasReaders(r.Repository) {
			hidden = append(hidden, r.Repository)
		}
	}
	if len(hidden) == 0 {
		return
	}
	const maxNames = 5
	names := strings.Join(hidden[:min(len(hidden), maxNames)], ", ")
	if len(hidden) > maxNames {
		names += fmt.Sprintf(", and %d more", len(hidden)-maxNames)
	}
	cmd.PrintErrf("warning: no rule lets anybody pull %s; add a rule to policy.access, and reload the registry\n", names)
}

// printImported prints the result of an import, by repository.
func printImported(w io.Writer, r *importer.Report, quiet bool) {
	verb := "imported"
	if r.DryRun {
		verb = "would import"
	}
	line := func(name string, i importer.RepositoryReport) {
		fmt.Fprintf(w, "%s: %s %s and %s, %s of blobs", name, verb, cli.Plural(i.Manifests, "manifest"), cli.Plural(i.Tags, "tag"), cli.Size(i.Bytes))
		if i.Unchanged > 0 {
			fmt.Fprintf(w, "; %s unchanged", cli.Plural(i.Unchanged, "tag"))
		}
		if i.Sparse > 0 {
			fmt.Fprintf(w, "; its indexes refer to %s missing in the source", cli.Plural(i.Sparse, "manifest"))
		}
		fmt.Fprintln(w)
	}
	listed := 0
	if !quiet {
		for _, i := range r.Repositories {
			if i.Manifests+i.Tags+i.Blobs > 0 {
				line(i.Repository, i)
				listed++
			}
		}
		for _, note := range r.Notes {
			fmt.Fprintln(w, "note:", cli.Printable(note))
		}
		for _, k := range r.Kept {
			fmt.Fprintf(w, "kept: %s:%s, since %s; --overwrite replaces it\n", k.Repository, k.Tag, k.Reason)
		}
	}
	for _, p := range r.Problems {
		fmt.Fprintln(w, "failed:", cli.Printable(p.String()))
	}
	if n := r.ProblemCount - len(r.Problems); n > 0 {
		fmt.Fprintln(w, "and", cli.Plural(n, "other problem"))
	}
	// Print the total, except if the source has only one repository and its line was printed above.
	// The total would merely repeat that line.
	if !quiet && (listed != 1 || len(r.Repositories) > 1) {
		line("all", r.Total)
	}
}

// printTally also prints zeros, because a snapshot may lack what the operator wants back.
func printTally(w io.Writer, t *tokens.Tally, quiet bool) {
	if t != nil && !quiet {
		fmt.Fprintf(w, "restored %s, %s, and %s\n", cli.Plural(t.Tokens, "token"), cli.Plural(t.Accounts, "account"), cli.Plural(t.Teams, "team"))
	}
}
