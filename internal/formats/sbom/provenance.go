package sbom

import "strings"

// Provenance is the origin of an image, as its builder reports it.
type Provenance struct {
	Source  string `json:"source,omitempty"` // the URL of the source repository
	Commit  string `json:"commit,omitempty"`
	Builder string `json:"builder,omitempty"` // the URL of the build or of the build platform

	// These fields are fallbacks for an empty Source or Commit. BuildKit reports "source" and
	// "commit" for a build from a local directory. "dependency" is the Git commit of the build's
	// first resolved dependency. On GitHub Actions, that dependency is the source repository.
	source, commit, dependency string
}

const (
	buildKit   = "metadata/https://mobyproject.org/buildkit@v1#metadata/vcs/"
	buildKit1  = "runDetails/metadata/buildkit_metadata/vcs/"
	parameters = "buildDefinition/externalParameters/"
)

// provenanceFields maps the JSON paths of SLSA provenance 0.2 and 1 to fields.
var provenanceFields = map[string]func(*Provenance) *string{
	"builder/id":                                            func(p *Provenance) *string { return &p.Builder },
	"runDetails/builder/id":                                 func(p *Provenance) *string { return &p.Builder },
	"invocation/configSource/uri":                           func(p *Provenance) *string { return &p.Source },
	parameters + "configSource/uri":                         func(p *Provenance) *string { return &p.Source },
	parameters + "workflow/repository":                      func(p *Provenance) *string { return &p.Source },
	"invocation/configSource/digest/sha1":                   func(p *Provenance) *string { return &p.Commit },
	parameters + "configSource/digest/sha1":                 func(p *Provenance) *string { return &p.Commit },
	"buildDefinition/resolvedDependencies/digest/gitCommit": func(p *Provenance) *string { return &p.dependency },
	buildKit + "source":                                     func(p *Provenance) *string { return &p.source },
	buildKit1 + "source":                                    func(p *Provenance) *string { return &p.source },
	buildKit + "revision":                                   func(p *Provenance) *string { return &p.commit },
	buildKit1 + "revision":                                  func(p *Provenance) *string { return &p.commit },
}

// parentPaths are the JSON paths of the objects and arrays that the decoder must enter instead of
// skipping. They are the ancestors of the paths in provenanceFields, and "metadata/component",
// below which CycloneDX can list packages.
var parentPaths = func() map[string]bool {
	all := map[string]bool{"metadata/component": true}
	for path := range provenanceFields {
		for i := strings.LastIndexByte(path, '/'); i > 0; i = strings.LastIndexByte(path, '/') {
			path = path[:i]
			all[path] = true
		}
	}
	return all
}()

// provenance reads the JSON value at the given path, and recursively collects the fields of
// Provenance in it. It skips values that cannot contain anything of interest (see parentPaths).
func (d *decoder) provenance(path string) error {
	if path == "metadata/component/components" {
		// CycloneDX can also list packages here, as children of the component that the SBOM
		// describes.
		return d.each(d.onePackage)
	}
	if field := provenanceFields[path]; field != nil {
		return d.text(field(&d.doc.Provenance))
	}
	if !parentPaths[path] {
		return d.SkipValue()
	}
	return d.each(func() error {
		return d.members(func(name string) error { return d.provenance(path + "/" + name) })
	})
}
