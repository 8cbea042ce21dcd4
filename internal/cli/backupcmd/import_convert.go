package backupcmd

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// isOwnStore reports whether the path to import from is the data directory of the registry itself.
func (f *importFlags) isOwnStore(source string) bool {
	there, err := os.Stat(source)
	// A directory with images in the file layout of registry:2 counts as an ordinary source, even
	// if it is also the registry's data directory. One directory can be both, because "serve" may
	// have been started on the volume of a registry:2 container.
	if err != nil || boot.HasDistributionImages(source) {
		return false
	}
	flags := f.settings
	flags.LookupFor = nil // A file that is found would name the same directory.
	settings, err := flags.Load()
	if err != nil || settings.Storage.Embedded == "" {
		return false
	}
	own, err := os.Stat(settings.Storage.Embedded)
	return err == nil && os.SameFile(there, own)
}

// convert rewrites the images in the registry's own storage into the current format. It is needed
// for storage that is still in the format of CNCF Distribution, which early versions of this
// registry wrote.
func (f *importFlags) convert(cmd *cobra.Command) error {
	settings, err := f.settings.LoadFor(&f.report)
	if err != nil {
		return err
	}
	return local.WithStorage(cmd, settings, func(s *backend.Storage) error {
		out := f.report.Text(cmd.OutOrStdout())
		err := upgrade.Check(cmd.Context(), s.Store())
		if err == nil {
			fmt.Fprintln(out, "nothing to convert: all images are in the current format; to import others, give their SOURCE")
			return f.report.Write(cmd.OutOrStdout(), upgrade.Report{DryRun: f.options.DryRun, Problems: []images.Problem{}})
		}
		if !errors.Is(err, upgrade.ErrNeeded) {
			return err
		}
		opt, err := options.Images(settings, slog.New(slog.DiscardHandler))
		if err != nil {
			return cli.UsageError{Err: err}
		}
		c, err := upgrade.New(s.Store(), upgrade.Options{DryRun: f.options.DryRun, Origin: opt.Origin})
		if err != nil {
			return err
		}
		if !f.options.DryRun {
			warnOfConversion(cmd.ErrOrStderr(), settings.Storage)
			isConfirmed := cli.IsGiven(cmd.Flags(), "yes") || !cli.CanAsk(cmd) || cli.AskToContinue(cmd)
			if !isConfirmed {
				return errors.New("canceled; nothing was converted")
			}
		}
		show := cli.StartProgress(cmd, f.report.Quiet)
		defer show.End()
		show.Follow(func() cli.Stage { return conversionStage(c.Progress()) })
		report, ended := c.Run(cmd.Context())
		show.End()
		printConverted(out, report, f.report.Quiet)
		if err := f.report.Write(cmd.OutOrStdout(), report); err != nil {
			return errors.Join(ended, err)
		}
		if ended != nil {
			return ended
		}
		if n := len(report.Problems); n > 0 {
			return cli.ProblemsError{Err: fmt.Errorf("cannot convert %s for the reasons above", cli.Plural(n, "item"))}
		}
		return nil
	})
}

// warnOfConversion warns that the conversion is irreversible, and explains how to make a backup
// first.
func warnOfConversion(w io.Writer, p config.Parameters) {
	where := "the data of every node"
	if p.Embedded != "" {
		where = p.Embedded
	}
	fmt.Fprintf(w, "Earlier versions, and other registries with the storage driver, will no longer see these images.\n"+
		"The conversion cannot be undone. To be able to go back, stop the registry, and copy %s first.\n", where)
	if p.Embedded == "" {
		fmt.Fprintln(w, "Stop those registries first: whatever they store meanwhile needs another run.")
	}
}

// conversionStage returns the progress of a format conversion as a cli.Stage, which the command
// shows as its progress line.
func conversionStage(p upgrade.Progress) cli.Stage {
	if p.Removing {
		return cli.Stage{Name: "removing the old records"}
	}
	return cli.Stage{Name: "converting", Done: p.Repositories, Total: p.Of, Unit: "repositories", Note: fmt.Sprintf("%d blobs, manifests, and tags", p.Items)}
}

// printConverted prints the result of a conversion.
func printConverted(w io.Writer, r *upgrade.Report, quiet bool) {
	for _, p := range r.Problems {
		fmt.Fprintln(w, "failed:", p)
	}
	if quiet {
		return
	}
	verb := "converted"
	if r.DryRun {
		verb = "would convert"
	}
	count := func(n int64, thing string) string { return cli.Plural(int(n), thing) }
	fmt.Fprintf(w, "%s %s with %s, %s, %s, and %s\n", verb,
		count(r.Repositories, "repository"), count(r.Manifests, "manifest"), count(r.Tags, "tag"), count(r.Blobs, "blob"), count(r.Uploads, "unfinished upload"))
}
