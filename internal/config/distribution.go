package config

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// StoreBelowRoot is the default data directory of a registry that replaces Distribution, relative
// to Settings.DistributionRoot.
const StoreBelowRoot = "elliptics-registry"

// distributionDrivers are the storage drivers of Distribution 2 and 3.
var distributionDrivers = []string{"azure", "gcs", "inmemory", "oss", "s3", "s3aws", "swift", "filesystem"}

// LoadDistribution is like Load, but also accepts a configuration with Distribution's filesystem
// driver, and reads that as Distribution does: an empty variable removes its key, and an unknown
// key or variable is only a warning, unless it may concern security.
func LoadDistribution(path string) (*Settings, error) {
	text, err := yamldoc.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	return parseDistribution(path, text, os.Environ())
}

func parseDistribution(path string, text []byte, environ []string) (*Settings, error) {
	root, err := parseMapping(text)
	if err != nil {
		return parse(path, text, environ, nil)
	}
	d := &decoder{variables: make(map[*yaml.Node]string), places: make(places)}
	d.takeAuthNone(root, environ) // The variable stays, because it removes logins in Distribution.
	d.overrideLikeDistribution(root, environ)
	storage := subsection(root, "storage")
	i := slices.IndexFunc(distributionDrivers, func(name string) bool { return yamldoc.Get(storage, name) != nil })
	if i < 0 {
		return parse(path, text, environ, nil)
	}
	rootDirectory, err := replaceDriver(storage, distributionDrivers[i])
	if err != nil {
		return nil, inFile(path, err)
	}
	d.refuseClasses(root)
	if len(d.wrong) > 0 {
		return nil, inFile(path, d.wrong)
	}
	d.removeIneffective(root)
	s, wrong := d.settings(root)
	if len(wrong) > 0 {
		return nil, inFile(path, wrong)
	}
	s.File = path
	s.DistributionRoot = rootDirectory
	s.ProtectPrivate(s.Policy) // again, because it depends on DistributionRoot
	s.Tolerated, s.Warnings = s.tolerated.lines(path), s.warnings.lines(path)
	return s, nil
}

// overrideLikeDistribution applies the environment, including the variables of storage drivers.
func (d *decoder) overrideLikeDistribution(root *yaml.Node, environ []string) {
	var general, ofDrivers []string
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		rest, isStorage := strings.CutPrefix(name, "REGISTRY_STORAGE_")
		driver, _, _ := strings.Cut(strings.ToLower(rest), "_")
		switch {
		case name == "REGISTRY_VERSION", name == "REGISTRY_CONFIGURATION_PATH":
		case isStorage && slices.Contains(distributionDrivers, driver):
			ofDrivers = append(ofDrivers, strings.ToLower(rest)+"="+value)
		case yamldoc.Unquote(strings.TrimSpace(value)) == "":
			general = append(general, name+"=null")
		case name == "REGISTRY_POLICY_REPOSITORY_CLASSES": // override would drop it before refuseClasses.
			classes, _ := yamldoc.Parse([]byte(value))
			yamldoc.Put(subsection(subsection(root, "policy"), "repository"), "classes", cmp.Or(classes, yamldoc.ToNode(nil)))
		default:
			general = append(general, name+"="+dedent(value))
		}
	}
	d.override(root, general)
	d.wrong = slices.DeleteFunc(d.wrong, func(m mistake) bool {
		// A section that cannot be parsed may hold any key, whatever the variable's name.
		return !strings.Contains(m.text, "bad value") && d.forgive(m)
	})

	for _, variable := range slices.Sorted(slices.Values(ofDrivers)) {
		name, value, _ := strings.Cut(variable, "=")
		driver, key, hasKey := strings.Cut(name, "_")
		storage := subsection(root, "storage")
		if hasKey {
			yamldoc.Put(subsection(storage, driver), key, yamldoc.ToNode(yamldoc.Unquote(strings.TrimSpace(value))))
			continue
		}
		section, _ := yamldoc.Parse([]byte(value)) // Distribution does not start with invalid YAML.
		yamldoc.Put(storage, driver, cmp.Or(section, yamldoc.ToNode(nil)))
	}
}

// dedent removes the first line's indentation from all lines of a YAML text. Trimming only the
// first line would change the nesting.
func dedent(text string) string {
	content := strings.TrimLeft(text, " \r\n")
	blank := strings.TrimSuffix(text, content)
	indentation := blank[strings.LastIndex(blank, "\n")+1:]
	return strings.ReplaceAll(content, "\n"+indentation, "\n")
}

// replaceDriver replaces the filesystem driver with an embedded node, and returns the driver's root
// directory. For any other driver, it returns an error with the steps of a migration.
func replaceDriver(storage *yaml.Node, driver string) (rootDirectory string, err error) {
	parameter := func(key string) string {
		value, _ := yamldoc.Text(yamldoc.Get(yamldoc.Get(storage, driver), key))
		return value
	}
	steps := fmt.Sprintf("storage.%s: this registry needs a disk; remove the REGISTRY_STORAGE_%s* variables, set REGISTRY_STORAGE=filesystem",
		driver, strings.ToUpper(driver))
	switch driver {
	case "filesystem":
	case "inmemory":
		return "", fmt.Errorf("%s, and mount a tmpfs at %s", steps, DistributionRoot)
	case "s3", "s3aws":
		return "", fmt.Errorf(`%s, mount a volume at %s, and then run "elliptics-registry import s3://%s" in the container, `+
			"with the bucket's endpoint and credentials in AWS_* variables",
			steps, DistributionRoot, path.Join(cmp.Or(parameter("bucket"), "BUCKET"), parameter("rootdirectory")))
	default:
		return "", fmt.Errorf(`%s, mount a volume at %s, and then run "elliptics-registry import URL" in the container, with the URL of the old registry`,
			steps, DistributionRoot)
	}
	rootDirectory, err = filepath.Abs(cmp.Or(parameter("rootdirectory"), DistributionRoot))
	removeValue(storage, yamldoc.Get(storage, driver))
	if own := subsection(storage, Name); yamldoc.IsNull(yamldoc.Get(own, "embedded")) {
		yamldoc.Put(own, "embedded", yamldoc.ToNode(filepath.Join(rootDirectory, StoreBelowRoot)))
	}
	return rootDirectory, err
}

// refuseClasses refuses a restriction that Distribution enforces, and that Load ignores.
func (d *decoder) refuseClasses(root *yaml.Node) {
	repository := yamldoc.Get(yamldoc.Get(root, "policy"), "repository")
	if classes := yamldoc.Get(repository, "classes"); classes != nil && len(classes.Content) > 0 {
		d.refuse("policy.repository.classes", "this registry cannot restrict pushes to images or plugins; remove the key to allow both")
	}
}

// timingKey matches the durations that many files give without a unit, which Distribution reads as
// a few nanoseconds.
var timingKey = regexp.MustCompile(`\.(timeout|backoff|interval|draintimeout)$`)

// removeIneffective removes the keys that Load would refuse, but that have no useful effect in
// Distribution.
func (d *decoder) removeIneffective(root *yaml.Node) {
	auth := yamldoc.Get(root, "auth")
	removeValue(auth, yamldoc.Get(auth, "none"))
	var c Config
	trial := &decoder{variables: d.variables, places: make(places)}
	trial.section(root, reflect.ValueOf(&c).Elem(), field{typ: reflect.TypeFor[Config]()}, "")
	trial.checkHTTP(&c.HTTP)
	for _, m := range trial.wrong {
		isIneffective := strings.HasPrefix(m.text, "unknown key") || m.key == "http.host" || m.key == "log.accesslog.formatter" || timingKey.MatchString(m.key)
		if isIneffective && d.forgive(m) {
			removeValue(root, trial.places[m.key].value)
		}
	}
}

// strictName matches the keys and variables whose mistakes are never ignored: those that restrict
// clients, those that select the storage, and the sections that Distribution lacks.
var strictName = regexp.MustCompile(`(?i)(^|[._ ])(auth|htpasswd|tls|readonly|validation|policy|signatures|elliptics|rootdirectory)([._?\[ ]|$)` +
	`|^(registry_)?(bucket|mirror|follow)[._\[]`)

// forgive turns a mistake into a warning, unless its name or the suggested name is a strictName.
func (d *decoder) forgive(m mistake) bool {
	_, suggestion, _ := strings.Cut(m.text, "did you mean")
	if slices.ContainsFunc([]string{m.variable, m.key, suggestion}, strictName.MatchString) {
		return false
	}
	m.text = "ignored: " + m.text
	d.warnings = append(d.warnings, m)
	return true
}

// subsection returns the value of a key as a mapping, which it creates if necessary.
func subsection(parent *yaml.Node, key string) *yaml.Node {
	o := overrider{variables: make(map[*yaml.Node]string)}
	section := o.section(yamldoc.Get(parent, key))
	yamldoc.Put(parent, key, section)
	return section
}

// removeValue removes a value and its key from n, or from a mapping below n. Both may be nil.
func removeValue(n, value *yaml.Node) {
	if n == nil {
		return
	}
	if i := slices.Index(n.Content, value); n.Kind == yaml.MappingNode && i%2 == 1 {
		n.Content = slices.Delete(n.Content, i-1, i+1)
		return
	}
	for _, below := range n.Content {
		removeValue(below, value)
	}
}
