package servecmd

import (
	"cmp"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

// imageMarker is the marker file in the default command of the container image.
const imageMarker markerFile = local.InstalledMarker

// useImageDefaults restores the flags of the container image's default command, which the
// arguments "serve --mirror" replace. Without them, a cache could not be reached through a
// published port. It refuses to ignore an edited configuration, which may require a login.
func useImageDefaults(flags *local.Flags, marker *markerFile) error {
	const advice = "%s has been edited, and --mirror does not use it unasked; add --config %[1]s"
	switch file := local.InstalledConfig; {
	case flags.Given("config") || !local.Exists(file):
	case !local.IsDefaultConfig(file):
		return cli.Usagef(advice, file)
	case !flags.Given("data") && local.HasDigest(file, local.ImageConfigDigest):
		flags.UseInstalled()
		*marker = cmp.Or(*marker, imageMarker)
	}
	return nil
}
