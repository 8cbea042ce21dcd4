package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// enableDeleteUntagged gives "garbage-collect --delete-untagged" its meaning in Distribution.
func enableDeleteUntagged(root *cobra.Command, configFile string) {
	collect, _, _ := root.Find([]string{"garbage-collect"}) // The command exists.
	collect.Flag("delete-untagged").Deprecated = ""
	collect.PreRunE = cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
		if !isGiven(cmd.Flags(), "delete-untagged") {
			return nil
		}
		return deleteAllUntagged(cmd, configFile)
	})
}

func deleteAllUntagged(cmd *cobra.Command, configFile string) error {
	settings, err := loadConfig(configFile)
	if err != nil {
		return cli.UsageError{Err: err}
	}
	// An import stores manifests before their tags.
	if importsDistribution(settings) && !distributionVolume(settings).IsImported() {
		return errors.New(`the images of Distribution are not imported yet; start the registry, and wait for "listening on" in its log`)
	}
	if err := checkStore(settings.Storage); err != nil {
		return err
	}
	sweep := untaggedSweep{out: cmd.OutOrStdout(), dryRun: isGiven(cmd.Flags(), "dry-run")}
	if isGiven(cmd.Flags(), "quiet") || isGiven(cmd.Flags(), "json") {
		sweep.out = io.Discard
	}
	if sweep.audit, err = openAudit(settings); err != nil {
		return err
	}
	return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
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
	listing, err := untagged.List(ctx, store, repository)
	if err != nil || listing.Refused != "" {
		return err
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
	result, err := untagged.Delete(ctx, store, untagged.Request{Repository: repository, Cleanup: listing.Cleanup, By: account()})
	for _, d := range result.Digests {
		s.audit.Write(access.Record{Action: string(policy.Delete), User: account(), Repository: repository, Digest: d})
		fmt.Fprintf(s.out, "deleted untagged %s@%s\n", repository, d)
	}
	return err
}
