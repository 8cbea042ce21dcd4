package local

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// WarnBeforeRemoval prints a warning if any environment runs an image or, if the reference has
// neither a tag nor a digest, any image of a repository. It serves commands that leave no record
// from which the running images could be resolved afterwards.
func WarnBeforeRemoval(cmd *cobra.Command, store *images.Store, image images.ImageRef) {
	environments, err := running.WhereRuns(cmd.Context(), store, image)
	cli.WarnOfEnvironments(cmd, image.String(), environments, err)
}
