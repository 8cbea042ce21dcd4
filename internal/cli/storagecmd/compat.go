package storagecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// AdaptGarbageCollect gives "garbage-collect FILE" and its --delete-untagged their meanings in
// Distribution.
func AdaptGarbageCollect(root *cobra.Command, configFile string) {
	collect, _, _ := root.Find([]string{"garbage-collect"}) // The command exists.
	run := collect.RunE
	collect.RunE = func(cmd *cobra.Command, args []string) error {
		settings, err := local.LoadConfig(configFile)
		if err != nil {
			return cli.UsageError{Err: err}
		}
		if awaitsFirstStart(settings) { // An init container must succeed, or that start never comes.
			cmd.PrintErrln("nothing to collect, because the registry has not finished its first start on", settings.DistributionRoot)
			return nil
		}
		if cli.IsGiven(cmd.Flags(), "delete-untagged") {
			sweep := cli.WithExitStatus(func(*cobra.Command, []string) error { return deleteAllUntagged(cmd, settings) })
			switch err := sweep(cmd, args); {
			case err == nil:
				_ = cmd.Flags().Set("delete-untagged", "false") // The collection would refuse it.
			case !errors.Is(err, upgrade.ErrNeeded): // In Distribution's layout, the collection applies it.
				return err
			}
		}
		return run(cmd, args)
	}
}

// awaitsFirstStart reports whether the store that replaces Distribution's files is missing or
// incomplete. An unfinished import has manifests whose tags are still to come.
func awaitsFirstStart(s *config.Settings) bool {
	if local.ImportsDistribution(s) {
		return !local.DistributionVolume(s).IsImported()
	}
	_, err := os.Stat(s.Storage.Embedded)
	return s.DistributionRoot != "" && errors.Is(err, os.ErrNotExist)
}

func deleteAllUntagged(cmd *cobra.Command, settings *config.Settings) (err error) {
	if err := local.CheckStore(settings.Storage); err != nil {
		return err
	}
	sweep := untaggedSweep{out: cmd.OutOrStdout(), dryRun: cli.IsGiven(cmd.Flags(), "dry-run")}
	if cli.IsGiven(cmd.Flags(), "quiet") || cli.IsGiven(cmd.Flags(), "json") {
		sweep.out = io.Discard
	}
	if sweep.audit, err = local.OpenAudit(settings); err != nil {
		return err
	}
	return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
		repositories, _, err := store.Repositories(cmd.Context(), "", math.MaxInt32)
		for _, name := range repositories {
			if err := sweep.run(cmd.Context(), store, name); err != nil && !errors.Is(err, images.ErrNameUnknown) {
				return err
			}
		}
		return err
	})
}

// untaggedSweep deletes untagged images, and prints a line for each.
type untaggedSweep struct {
	out    io.Writer
	audit  *access.Audit
	dryRun bool
}

func (s untaggedSweep) run(ctx context.Context, store *images.Store, repository string) error {
	listing, err := untagged.List(ctx, store, untagged.Selection{Repository: repository})
	if err != nil {
		return err
	}
	if listing.Refused != "" {
		return nil
	}
	for _, image := range listing.Images {
		if image.Spared != "" {
			fmt.Fprintf(s.out, "kept untagged %s@%s, because %s\n", repository, image.Digest, image.Spared.Explain())
		} else if s.dryRun {
			fmt.Fprintf(s.out, "would delete untagged %s@%s\n", repository, image.Digest)
		}
	}
	if s.dryRun || listing.Deletable.Images == 0 {
		return nil
	}
	result, err := untagged.Delete(ctx, store, untagged.Request{Repository: repository, Cleanup: listing.Cleanup, By: local.SystemUser()})
	for _, d := range result.Digests {
		s.audit.Write(access.Record{Action: string(policy.Delete), User: local.SystemUser(), Repository: repository, Digest: d})
		fmt.Fprintf(s.out, "deleted untagged %s@%s\n", repository, d)
	}
	return err
}
