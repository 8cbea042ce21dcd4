package local

import (
	"cmp"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
)

// DistributionVolume returns the volume of the Distribution registry that s replaces. Otherwise,
// it returns the volume at the usual path, which may not exist.
func DistributionVolume(s *config.Settings) *compat.Volume {
	return &compat.Volume{Root: cmp.Or(s.DistributionRoot, config.DistributionRoot), Data: Absolute(s.Storage.Embedded)}
}

// ReplacedVolume returns the volume of the Distribution registry that s replaces, or nil. It also
// recognizes the default data directory on such a volume, as a command with --data must.
func ReplacedVolume(s *config.Settings) *compat.Volume {
	volume := DistributionVolume(s)
	switch {
	case s.DistributionRoot != "":
	case s.Storage.Embedded != "" && filepath.Base(volume.Data) == config.StoreBelowRoot:
		volume.Root = filepath.Dir(volume.Data)
	default:
		return nil
	}
	return volume
}

// ImportsDistribution reports whether the registry imports its volume. A cache starts empty.
func ImportsDistribution(s *config.Settings) bool {
	return s.DistributionRoot != "" && s.Config.Proxy.RemoteURL == ""
}

// Absolute returns the absolute path of dir, or dir itself if the working directory is unknown.
func Absolute(dir string) string {
	if abs, err := filepath.Abs(dir); err == nil {
		return abs
	}
	return dir
}
