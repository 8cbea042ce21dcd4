package sbom

import "strings"

// Provenance is where and how an image was built.
type Provenance struct {
	Source  string `json:"source,omitempty"` // the address of the repository
	Commit  string `json:"commit,omitempty"`
	Builder string `json:"builder,omitempty"` // the address of the build, or of what ran it

	// What the client has told BuildKit of a directory, and the first dependency, which is
	// the source in provenance of GitHub's.
	source, commit, dependency string
}

const (
	buildKit  = "metadata/https://mobyproject.org/buildkit@v1#metadata/vcs/"
	buildKit1 = "runDetails/metadata/buildkit_metadata/vcs/"
	given     = "buildDefinition/externalParameters/"
)

// places are the paths of the fields in SLSA provenance 0.2 and 1.
var places = map[string]func(*Provenance) *string{
	"builder/id":                                            func(p *Provenance) *string { return &p.Builder },
	"runDetails/builder/id":                                 func(p *Provenance) *string { return &p.Builder },
	"invocation/configSource/uri":                           func(p *Provenance) *string { return &p.Source },
	given + "configSource/uri":                              func(p *Provenance) *string { return &p.Source },
	given + "workflow/repository":                           func(p *Provenance) *string { return &p.Source },
	"invocation/configSource/digest/sha1":                   func(p *Provenance) *string { return &p.Commit },
	given + "configSource/digest/sha1":                      func(p *Provenance) *string { return &p.Commit },
	"buildDefinition/resolvedDependencies/digest/gitCommit": func(p *Provenance) *string { return &p.dependency },
	buildKit + "source":                                     func(p *Provenance) *string { return &p.source },
	buildKit1 + "source":                                    func(p *Provenance) *string { return &p.source },
	buildKit + "revision":                                   func(p *Provenance) *string { return &p.commit },
	buildKit1 + "revision":                                  func(p *Provenance) *string { return &p.commit },
}

// onTheWay are the paths of the objects and arrays that lead to places.
var onTheWay = func() map[string]bool {
	all := make(map[string]bool)
	for path := range places {
		for i := strings.LastIndexByte(path, '/'); i > 0; i = strings.LastIndexByte(path, '/') {
			path = path[:i]
			all[path] = true
		}
	}
	return all
}()

// provenance reads the value at a path.
func (r *reader) provenance(path string) error {
	if place := places[path]; place != nil {
		return r.text(place(&r.doc.Provenance))
	}
	if !onTheWay[path] {
		return r.SkipValue()
	}
	below := func(name string) error { return r.provenance(path + "/" + name) }
	if r.PeekKind() == '[' {
		return r.elements(func() error { return r.members(below) })
	}
	return r.members(below)
}
