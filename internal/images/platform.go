package images

import v1 "github.com/opencontainers/image-spec/specs-go/v1"

// PlatformName returns a name such as "linux/arm64" or "linux/arm/v7". The text comes from a
// client, and has no limit on its length.
func PlatformName(p *v1.Platform) string {
	name := p.OS + "/" + p.Architecture
	if p.Variant != "" {
		name += "/" + p.Variant
	}
	return name
}
