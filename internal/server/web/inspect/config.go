package inspect

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
)

// Layer describes a layer of an image, or a file of an artifact.
type Layer struct {
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"media_type,omitempty"`
	Bytes     int64         `json:"bytes"`
	Command   string        `json:"command,omitempty"` // the build command, or the file name
	// The number of other images in this repository that have the layer.
	Images       int      `json:"images"`
	Repositories []string `json:"repositories,omitempty"` // other repositories that have the layer
	// Further images or repositories may have the layer, beyond those counted and listed.
	More   bool  `json:"more,omitempty"`
	Share  int64 `json:"-"` // the layer's size as a percentage of the image's size
	IsFile bool  `json:"-"` // the layer can be downloaded as a file
}

// Field describes a name with a value.
type Field struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Link  string `json:"-"` // the URL that the value links to, or "" if the value is shown as plain text
}

// LayersOf lists the layers of an image with their build commands, or the files of an artifact with
// their names.
func LayersOf(m *Manifest, config *v1.Image) []Layer {
	commands := commands(config.History, len(m.Layers))
	list := make([]Layer, len(m.Layers))
	for i, l := range m.Layers {
		list[i] = Layer{Digest: l.Digest, MediaType: l.MediaType, Bytes: l.Size, Command: cmp.Or(fileName(l), commands[i])}
		if part, ok := strings.CutPrefix(l.MediaType, OllamaLayer); ok && list[i].Command == "" {
			list[i].Command = part
		}
	}
	return list
}

// fileName returns the path of the file in an artifact's layer, or "".
func fileName(layer v1.Descriptor) string {
	return cmp.Or(layer.Annotations[v1.AnnotationTitle], layer.Annotations["org.cncf.model.filepath"])
}

// HasImageConfig reports whether the manifest's configuration blob describes a container image.
func (m *Manifest) HasImageConfig() bool {
	return m.Config != nil && label.OfType(m.Config.MediaType) == label.Image && !isOllamaModel(m)
}

// HasFiles reports whether the manifest's layers are those of a container image.
func (m *Manifest) HasFiles() bool { return m.HasImageConfig() && m.traits.Label == label.Image }

// Config is the configuration of a container image.
type Config struct {
	v1.Image
	// settings holds all keys of the object "config", including those that only Docker has.
	settings map[string]any
}

// ReadConfig reads the configuration of a container image. The result is never nil. It is empty if
// the manifest is not a container image, and it is empty or only partly filled after an error.
func (in *Inspector) ReadConfig(ctx context.Context, repository string, m *Manifest) (*Config, error) {
	config := new(Config)
	if !m.HasImageConfig() {
		return config, nil
	}
	return config, in.withBlob(ctx, repository, m.Config.Digest, func(content []byte) error {
		if err := decodeJSON(content, &config.Image, MaxConfigEntries); err != nil {
			return err
		}
		return decodeJSON(content, &struct{ Config *map[string]any }{&config.settings}, MaxConfigEntries)
	})
}

// StepsOf is like LayersOf, but includes the build steps that have created no layer. Those have
// only a command.
func StepsOf(m *Manifest, config *v1.Image) (steps []Layer) {
	layers := LayersOf(m, config)
	unrecorded := max(len(layers)-countLayers(config.History), 0)
	steps, layers = slices.Clone(layers[:unrecorded]), layers[unrecorded:]
	for _, step := range config.History {
		if step.EmptyLayer {
			steps = append(steps, Layer{Command: dockerfileCommand(step.CreatedBy)})
		} else if len(layers) > 0 {
			steps = append(steps, layers[0])
			layers = layers[1:]
		}
	}
	return steps
}

func countLayers(history []v1.History) (n int) {
	for _, step := range history {
		if !step.EmptyLayer {
			n++
		}
	}
	return n
}

// commands returns the build command of each layer, taken from the image's history. It skips the
// history entries that changed only the configuration, because they created no layer.
//
// A history that is too short belongs to the last layers, because its base had none.
func commands(history []v1.History, layers int) []string {
	list := make([]string, layers)
	i := layers - countLayers(history)
	if i < 0 {
		return list // The history does not match the layers.
	}
	for _, step := range history {
		if !step.EmptyLayer {
			list[i] = dockerfileCommand(step.CreatedBy)
			i++
		}
	}
	return list
}

// dockerfileCommand approximates the Dockerfile line of a history entry.
func dockerfileCommand(s string) string {
	s = strings.TrimSuffix(strings.TrimSpace(s), " # buildkit")
	if rest, ok := strings.CutPrefix(s, "/bin/sh -c #(nop) "); ok {
		return strings.TrimSpace(rest)
	}
	if rest, ok := strings.CutPrefix(s, "/bin/sh -c "); ok {
		return "RUN " + strings.TrimSpace(rest)
	}
	if rest, ok := strings.CutPrefix(s, "RUN /bin/sh -c "); ok {
		return "RUN " + strings.TrimSpace(rest)
	}
	return s
}

// ConfigFields lists the settings in an image's configuration for display, such as the defaults for
// its containers and its build time.
func ConfigFields(config *Config) (list []Field) {
	add := func(name string, values ...string) {
		if value := strings.Join(values, " "); value != "" {
			list = append(list, Field{Name: name, Value: value})
		}
	}
	names := func(m map[string]struct{}) []string { return quoted(slices.Sorted(maps.Keys(m))) }
	c := &config.Config
	add("Entrypoint", quoted(c.Entrypoint)...)
	add("Command", quoted(c.Cmd)...)
	add("Working directory", c.WorkingDir)
	add("User", c.User)
	add("Ports", names(c.ExposedPorts)...)
	add("Volumes", names(c.Volumes)...)
	add("Stop signal", c.StopSignal)
	for _, key := range slices.Sorted(maps.Keys(config.settings)) {
		if !slices.Contains(namedSettings, key) {
			add(key, settingText(key, config.settings[key]))
		}
	}
	for _, e := range c.Env {
		name, value, _ := strings.Cut(e, "=")
		list = append(list, Field{Name: "$" + name, Value: value})
	}
	if built := BuildTime(&config.Image); !built.IsZero() {
		add("Built", built.UTC().Format("2 January 2006, 15:04 UTC"))
	}
	return list
}

// namedSettings are the keys of the object "config" that the pages show under names of their own.
var namedSettings = []string{"Entrypoint", "Cmd", "WorkingDir", "User", "ExposedPorts", "Volumes", "StopSignal", "Env", "Labels"}

// settingText returns a setting as JSON, or "" if it has a value that Docker writes for an unused
// setting.
func settingText(key string, value any) string {
	if check, isObject := value.(map[string]any); isObject && key == "Healthcheck" {
		check = maps.Clone(check)
		for _, name := range []string{"Interval", "Timeout", "StartPeriod", "StartInterval"} {
			if nanoseconds, isNumber := check[name].(float64); isNumber {
				check[name] = time.Duration(nanoseconds).String()
			}
		}
		value = check
	}
	if text := jsonText(value); !slices.Contains([]string{`""`, "false", "[]", "{}"}, text) {
		return text
	}
	return ""
}

// BuildTime returns when an image was built, or zero. It ignores dates before Docker existed, which
// are placeholders from reproducible builds.
func BuildTime(config *v1.Image) time.Time {
	if config.Created == nil || config.Created.Year() < 2013 {
		return time.Time{}
	}
	return *config.Created
}

// quoted quotes the arguments that are empty, or contain white space or quotes.
func quoted(args []string) []string {
	list := slices.Clone(args)
	for i, a := range list {
		if a == "" || strings.ContainsAny(a, " \t\n\"") {
			list[i] = strconv.Quote(a)
		}
	}
	return list
}

// Annotate merges maps of annotations or labels into one list, sorted by name. If several maps
// contain the same name, the value from the earliest map is used.
func Annotate(sources ...map[string]string) (list []Field) {
	seen := make(map[string]bool)
	for _, m := range sources {
		for name, value := range m {
			if !seen[name] {
				seen[name] = true
				list = append(list, Field{name, value, PageLink(name, value)})
			}
		}
	}
	slices.SortFunc(list, func(a, b Field) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// PageLink returns the value of an annotation as a link target. It returns "" unless the OCI
// specification defines the annotation as a URL and the value is a web URL.
func PageLink(name, value string) string {
	switch name {
	case v1.AnnotationSource, v1.AnnotationURL, v1.AnnotationDocumentation:
		if IsWebURL(value) {
			return value
		}
	}
	return ""
}

// IsWebURL reports whether text is an HTTP or HTTPS URL, which is safe to link to.
func IsWebURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != ""
}
