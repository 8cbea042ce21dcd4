package images

import (
	"cmp"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// PlatformName returns a name such as "linux/arm64" or "linux/arm/v7". The fields of p come from a
// manifest that a client has pushed, so the result can be arbitrarily long.
func PlatformName(p *v1.Platform) string {
	name := p.OS + "/" + p.Architecture
	if p.Variant != "" {
		name += "/" + p.Variant
	}
	return name
}

// PlatformWithBuild is like PlatformName, but adds the build of Windows, as in
// "windows/amd64:10.0.17763". It omits the revision after the build, which changes every month.
func PlatformWithBuild(p *v1.Platform) string {
	if p.OSVersion == "" {
		return PlatformName(p)
	}
	return PlatformName(p) + ":" + osBuild(p)
}

func osBuild(p *v1.Platform) string {
	parts := strings.SplitN(p.OSVersion, ".", 4)
	return strings.Join(parts[:min(len(parts), 3)], ".")
}

// defaultVariants holds the variants that some builders state, and others omit.
var defaultVariants = map[string]string{"amd64": "v1", "arm": "v7", "arm64": "v8"}

func variantOf(p *v1.Platform) string { return cmp.Or(p.Variant, defaultVariants[p.Architecture]) }

// PlatformKey returns a name that is equal for all spellings of a platform.
func PlatformKey(p *v1.Platform) string {
	spelled := *p
	spelled.Variant = variantOf(p)
	return PlatformWithBuild(&spelled)
}

// MatchesPlatform reports whether an image's platform is the wanted one. If want has no variant or
// no version, it matches any.
func MatchesPlatform(has, want *v1.Platform) bool {
	variantMatches := want.Variant == "" || want.Variant == variantOf(has)
	buildMatches := want.OSVersion == "" || osBuild(want) == osBuild(has)
	return has.OS == want.OS && has.Architecture == want.Architecture && variantMatches && buildMatches
}
