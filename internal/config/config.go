// Package config reads and validates the registry's configuration. It accepts the YAML format of
// CNCF Distribution, extended with storage.elliptics, and converts the format of docker-registry
// 0.9.
//
// The package defines the keys with their types and defaults, and checks their consistency. Its
// errors name the key, the invalid value, and what was expected.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/oldconfig"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

const (
	// fileVersion is the version of Distribution's configuration format.
	fileVersion = "0.1"
	// DefaultListen is the address of a registry without a configuration.
	DefaultListen = "127.0.0.1:5000"
	// DefaultData is the data directory of a registry without a configuration.
	DefaultData = "./registry-data"
	// DistributionRoot is the directory in which Distribution's container images, registry:2 and
	// registry:3, store their data.
	DistributionRoot = "/var/lib/registry"

	// maxPage limits the number of entries in a page of the tag list or of the catalog.
	maxPage = 10000

	// defaultDrain is how long running requests may continue after a stop signal. It is less than
	// the ten seconds after which `docker stop` kills the process.
	defaultDrain = 8 * time.Second
)

// Settings is a validated configuration.
type Settings struct {
	Config  *Config
	Storage Parameters
	Policy  *policy.Rules
	Version string // the program's version
	Commit  string // the commit that the program was built from; "" if unknown
	File    string // the configuration file; "" if there is none
	// DistributionRoot is the absolute path of storage.filesystem.rootdirectory if the registry
	// replaces Distribution (see LoadDistribution), and "" otherwise.
	DistributionRoot string
	// GroupsMarker is the path of a marker file which records that the Elliptics groups have held
	// this registry's store, or "" if there is none.
	GroupsMarker string
	AuthNone     AuthNone
	// MustRestore means that an empty registry does not start unless its bucket holds a backup. The
	// flag --restore sets it, but bucket.restore does not.
	MustRestore bool

	// Ignored lists the keys of a docker-registry 0.9 configuration file that have no effect in
	// this registry, each with the reason.
	Ignored []string
	// Unsupported lists the keys that are accepted only for compatibility with Distribution.
	Unsupported []string
	// Tolerated lists values that are certainly mistakes, but that an earlier version of this
	// program accepted. They make the check-config command fail, but a starting registry only logs
	// them, except for those of CheckServedRules.
	Tolerated []string
	// Warnings lists keys and variables that probably do not have the intended effect. They
	// fail check-config only with --strict.
	Warnings []string
	// RuleOverrides lists the environment variables that replace a value in the policy section.
	RuleOverrides []string

	root      *yaml.Node // the YAML document, after environment variables have been applied
	places    places     // where each key was set; nil if the file was converted from docker-registry 0.9
	tolerated mistakes
	warnings  mistakes

	flagUpstreams []string           // the upstreams of LoadCache, which Reread must keep
	formerCache   policy.FormerCache // see ProtectFormerCache
}

// InFile prefixes err with the name of the configuration file. If the error text begins with a key,
// it also adds the line or the environment variable that set the key. It returns nil if err is nil.
func (s *Settings) InFile(err error) error {
	if err == nil {
		return nil
	}
	key, _, _ := strings.Cut(err.Error(), ": ")
	p := s.places.of(key)
	return fmt.Errorf("%s%w", mistake{line: p.line, variable: p.variable}.in(s.File), err)
}

// NeedRestart returns the keys that have changed in a newer configuration and take effect only
// after a restart.
func (s *Settings) NeedRestart(newer *Settings) []string {
	return slices.DeleteFunc(changedKeys(s.root, newer.root, ""), func(key string) bool {
		isInSection := func(section string) bool { return isBelow(key, section) }
		return slices.ContainsFunc([]string{"loglevel", "log.level", "setup", "signatures", "policy", "status", "notifications", accountsKey}, isInSection)
	})
}

// OmitsGroups reports whether the configuration lists Elliptics nodes, and leaves their groups to
// the default. It is false for the keys of the Python driver, whose documented default that is.
func (s *Settings) OmitsGroups() bool {
	isGiven := func(key string) bool { return !yamldoc.IsNull(s.lookUp(prefix + key)) }
	isConverted := s.places == nil
	return !isConverted && isGiven("nodes") && !isGiven("groups") && !isGiven("elliptics_groups")
}

// SelectsLogFormat reports whether the configuration sets log.formatter or log.accesslog.
func (s *Settings) SelectsLogFormat() bool {
	log := yamldoc.Get(s.root, "log")
	return yamldoc.Get(log, "formatter") != nil || yamldoc.Get(log, "accesslog") != nil
}

// changedKeys compares the old and the new value of a configuration section. It returns the full
// paths, such as http.addr, of the keys whose values differ.
func changedKeys(old, newer *yaml.Node, section string) (keys []string) {
	if yamldoc.IsNull(old) || yamldoc.IsNull(newer) || old.Kind != yaml.MappingNode || newer.Kind != yaml.MappingNode {
		if !reflect.DeepEqual(yamldoc.Native(old), yamldoc.Native(newer)) {
			keys = []string{section}
		}
		return keys
	}
	names := make(map[string]bool)
	for _, n := range []*yaml.Node{old, newer} {
		for i := 0; i < len(n.Content); i += 2 {
			names[n.Content[i].Value] = true
		}
	}
	for _, name := range sortedKeys(names) {
		keys = append(keys, changedKeys(yamldoc.Get(old, name), yamldoc.Get(newer, name), strings.TrimPrefix(section+"."+name, "."))...)
	}
	return keys
}

// Default returns the settings of a registry without a configuration file, which uses the embedded
// node in dataDir. If dataDir is empty, the directory comes from the environment or else is
// DefaultData.
func Default(dataDir string) (*Settings, error) { return defaultsWith(dataDir, nil) }

// defaultsWith is Default with a function that completes the document, as for read.
func defaultsWith(dataDir string, complete func(*yaml.Node)) (*Settings, error) {
	root, err := yamldoc.Parse([]byte("version: 0.1\nlog: {level: warn}\nhttp: {addr: '" + DefaultListen + "'}\nstorage: {delete: {enabled: true}, " + Name + ": {}}\n"))
	if err != nil {
		return nil, err
	}
	s, wrong := read(root, os.Environ(), func(root *yaml.Node) {
		if complete != nil {
			complete(root)
		}
		p := yamldoc.Get(yamldoc.Get(root, "storage"), Name)
		if p == nil || !yamldoc.IsNull(yamldoc.Get(p, "nodes")) { // The environment has replaced the storage section or named external nodes.
			return
		}
		if yamldoc.IsNull(p) {
			p = &yaml.Node{Kind: yaml.MappingNode}
			yamldoc.Put(yamldoc.Get(root, "storage"), Name, p)
		}
		if dataDir != "" {
			yamldoc.Put(p, "embedded", yamldoc.ToNode(dataDir))
		} else if yamldoc.IsNull(yamldoc.Get(p, "embedded")) {
			yamldoc.Put(p, "embedded", yamldoc.ToNode(DefaultData))
		}
	})
	if len(wrong) > 0 {
		return nil, wrong.withoutLines()
	}
	s.Tolerated, s.Warnings = s.tolerated.withoutLines().lines(""), s.warnings.withoutLines().lines("")
	return s, nil
}

// Load reads and validates a configuration file in the format of Distribution or of docker-registry
// 0.9. The error has one line for each unknown key or invalid value, with its line number in the
// file.
func Load(path string) (*Settings, error) { return loadWith(path, nil) }

// loadWith is Load with a function that completes the document, as for read.
func loadWith(path string, complete func(*yaml.Node)) (*Settings, error) {
	text, err := yamldoc.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	return parse(path, text, os.Environ(), complete)
}

// Reread loads the current content of s.File in the same way as s was loaded. It is for a running
// registry, so it also fails if CheckServedRules does.
func (s *Settings) Reread() (*Settings, error) {
	current, err := s.loadAgain()
	if err != nil {
		return nil, err
	}
	if err := current.CheckServedRules(); err != nil {
		return nil, err
	}
	return current, nil
}

func (s *Settings) loadAgain() (*Settings, error) {
	if s.DistributionRoot != "" {
		return LoadDistribution(s.File)
	}
	if s.flagUpstreams != nil {
		return LoadCache(s.File, "", s.flagUpstreams)
	}
	return Load(s.File)
}

// parse reads the text of a configuration file.
func parse(path string, text []byte, environ []string, complete func(*yaml.Node)) (*Settings, error) {
	root, err := yamldoc.Parse(text)
	if err != nil {
		return nil, inFile(path, err)
	}
	old := oldconfig.Detect(root)
	var ignored []string
	if old {
		c, err := convertOld(root)
		if err != nil {
			return nil, inFile(path, err)
		}
		if root, err = yamldoc.Parse(c.Text); err != nil {
			return nil, inFile(path, err)
		}
		ignored = c.Ignored
		environ = slices.DeleteFunc(slices.Clone(environ), oldconfig.IsAddressVariable)
	}
	s, wrong := read(root, environ, complete)
	if old {
		wrong = wrong.withoutLines() // Line numbers would refer to the converted text.
	}
	if len(wrong) > 0 {
		return nil, inFile(path, wrong)
	}
	s.File = path
	s.Ignored = ignored
	if old {
		s.places = nil
	}
	s.Tolerated, s.Warnings = s.tolerated.lines(path), s.warnings.lines(path)
	return s, nil
}

// inFile adds the file name to each mistake.
func inFile(path string, err error) error {
	var m mistakes
	if syntax, ok := errors.AsType[*yamldoc.Error](err); ok {
		m = mistakes{{line: syntax.Line, text: syntax.Text}}
	} else if !errors.As(err, &m) {
		m = mistakes{{text: err.Error()}}
	}
	return errors.New(m.in(path))
}

// read applies the environment variables to a YAML document, and then decodes and validates the
// document. If complete is not nil, read calls it just before decoding, so that it can add defaults
// to the document.
func read(root *yaml.Node, environ []string, complete func(*yaml.Node)) (*Settings, mistakes) {
	switch {
	case root == nil:
		return nil, mistakes{{text: "the file is empty; begin it with the lines `version: 0.1` and `storage: {elliptics: {embedded: " + DefaultData + "}}`"}}
	case root.Kind != yaml.MappingNode:
		return nil, mistakes{{line: root.Line, text: "this is not a configuration; expected keys with values, such as version: 0.1"}}
	}
	if isZot(root) {
		return nil, mistakes{{text: errZot.Error()}}
	}
	d := &decoder{variables: make(map[*yaml.Node]string), places: make(places)}
	d.override(root, d.takeAuthNone(root, environ))
	if len(d.wrong) > 0 {
		return nil, d.wrong
	}
	if complete != nil {
		complete(root)
	}
	return d.settings(root)
}

// settings decodes and validates a document to which the environment has been applied.
func (d *decoder) settings(root *yaml.Node) (*Settings, mistakes) {
	c := &Config{Metrics: Metrics{Repositories: defaultRepositories}}
	c.Storage.Maintenance.UploadPurging.Enabled = true
	switch version, _ := yamldoc.Text(yamldoc.Get(root, "version")); version {
	case "":
		d.missing("version", "; "+d.addition("version", fileVersion))
	case fileVersion:
	default:
		return nil, mistakes{{line: yamldoc.Get(root, "version").Line, key: "version", text: fmt.Sprintf("bad value %q; expected %s", version, fileVersion)}}
	}
	d.section(root, reflect.ValueOf(c).Elem(), field{typ: reflect.TypeFor[Config]()}, "")
	d.decoded = len(d.wrong)
	if !d.has("storage."+Name) && !slices.ContainsFunc(d.wrong, func(m mistake) bool { return isBelow(m.key, "storage") }) {
		const embedded = "storage." + Name + ".embedded"
		d.missing("storage."+Name, "; "+embedded+" keeps the images on the local disk; "+d.addition(embedded, DefaultData))
	}
	applyDefaults(c)
	if !d.given("log.keep") {
		c.Log.Keep = defaultLogKeep
	}
	d.check(c, root)
	d.checkEffects(c)
	c.LogLevel = ""
	rules := d.rules(c)
	d.addCacheRules(c, rules)
	if len(d.wrong) > 0 {
		return nil, d.wrong
	}
	d.storage.DiskBudget = int64(c.Bucket.Local)
	s := &Settings{
		Config: c, Storage: d.storage, Policy: rules, Unsupported: d.unsupported, RuleOverrides: d.ruleOverrides,
		AuthNone: d.authNone, root: root, places: d.places, tolerated: d.tolerated, warnings: d.warnings,
	}
	s.ProtectPrivate(rules)
	return s, nil
}

// addCacheRules adds the retention rule of the proxy section to otherwise valid rules.
func (d *decoder) addCacheRules(c *Config, rules *policy.Rules) {
	if c.Proxy.RemoteURL == "" || len(d.wrong) > 0 {
		return
	}
	if len(rules.Immutable)+len(rules.Quotas)+len(rules.Retention) > 0 {
		d.refuse("policy", "a pull-through cache has no policies other than proxy.ttl; remove proxy or policy")
	}
	rules.Retention = cacheRules(MirrorTTL(c)).Retention
}

// errZot is the error for a configuration file of the zot registry (config.json). Such a file
// parses as YAML, but its keys differ from this registry's.
var errZot = errors.New("this is a configuration of zot, which cannot be used or converted; start from one in examples/, and " + importAdvice)

// isZot reports whether a document is zot's config.json.
func isZot(root *yaml.Node) bool {
	if root == nil || root.Kind != yaml.MappingNode || yamldoc.Get(root, "version") != nil {
		return false
	}
	return yamldoc.Get(root, "distSpecVersion") != nil || yamldoc.Get(yamldoc.Get(root, "storage"), "rootDirectory") != nil
}

const defaultLogKeep = 365 * 24 * time.Hour

// applyDefaults sets each missing value to its default.
func applyDefaults(c *Config) {
	if c.Log.Level == "" {
		c.Log.Level = cmp.Or(c.LogLevel, "info")
	}
	c.HTTP.Addr = cmp.Or(c.HTTP.Addr, DefaultListen)
	c.HTTP.DrainTimeout = cmp.Or(c.HTTP.DrainTimeout, defaultDrain)
	c.Tags.MaxTags = cmp.Or(c.Tags.MaxTags, maxPage)
	if c.Catalog.MaxEntries <= 0 {
		c.Catalog.MaxEntries = maxPage
	}
}
