package images

import v1 "github.com/opencontainers/image-spec/specs-go/v1"

// PlatformName returns a name such as "linux/arm64" or "linux/arm/v7". The fields of p come from a
// manifest that a client has pushed, so the result can be arbitrarily long.
func PlatformName(p *v1.Platform) string {
	name := p.OS + "/" + p.Architecture
	if p.Variant != "" {
		name += "/" + p.Variant
	}
	return name
}
