package oldconfig

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// storageName is the value of the key "storage" for the Elliptics driver.
const storageName = "elliptics"

// flavorVariable is the environment variable that selects the flavor of the configuration. If the
// variable is not set, defaultFlavor is selected.
const (
	flavorVariable = "SETTINGS_FLAVOR"
	defaultFlavor  = "dev"
	commonFlavor   = "common"
)

// Converted is the result of converting a configuration of docker-registry.
type Converted struct {
	Text    []byte   // the converted configuration file, in the current format
	Flavor  string   // the selected flavor; "" for a file without flavors
	Ignored []string // the old keys that have no effect in this registry, each with the reason
	// Options is a YAML mapping with the options of docker-registry's Elliptics driver, under the
	// names that the old file uses.
	Options *yaml.Node
}

// Detect reports whether a YAML document is a configuration of docker-registry. Such a file has no
// "version" key, and has a "storage" key whose value is a string rather than a section. The
// "storage" key is either at the top level, or in one of the flavors.
func Detect(root *yaml.Node) bool {
	namesStorage := func(n *yaml.Node) bool {
		storage, ok := yamldoc.Native(yamldoc.Get(n, "storage")).(string)
		return ok && storage != ""
	}
	switch {
	case root == nil || root.Kind != yaml.MappingNode || yamldoc.Get(root, "version") != nil:
		return false
	case namesStorage(root):
		return true
	}
	return slices.ContainsFunc(root.Content, namesStorage)
}

// Convert converts a configuration of docker-registry to the current format. It resolves
// environment variables as the old registry would, and does not validate the values of options.
//
// The caller passes the names of the current format's top-level sections, such as auth. Convert
// fails if the old file contains such a section, because the conversion would drop it.
func Convert(root *yaml.Node, sections []string) (_ *Converted, err error) {
	o := &oldFile{env: os.LookupEnv, variables: make(map[string]string)}
	o.file, _ = yamldoc.Native(root).(map[string]any)
	if o.file == nil {
		return nil, errors.New("this is not a configuration; expected keys with values")
	}
	settings, err := o.choose()
	if err != nil {
		return nil, err
	}
	if o.settings, err = o.evaluate("", settings); err != nil {
		return nil, err
	}
	if err := o.checkSections(sections); err != nil {
		return nil, err
	}
	elliptics, err := o.storage()
	if err != nil {
		return nil, err
	}
	c := &Converted{Flavor: o.flavor, Ignored: o.ignored(), Options: &yaml.Node{Kind: yaml.MappingNode}}
	for _, key := range sortedKeys(elliptics) {
		yamldoc.Put(c.Options, key, yamldoc.ToNode(elliptics[key]))
	}
	c.Text = o.print(elliptics, c.Ignored)
	return c, nil
}

type oldFile struct {
	file      map[string]any
	flavor    string
	settings  map[string]any
	env       func(string) (string, bool)
	variables map[string]string // maps each key whose value is _env:VARIABLE to that VARIABLE
	includes  int               // number of flavors included so far
}

// checkSections fails if a file of docker-registry contains a section that only the current format
// has, either at the top level or in the selected flavor. The conversion would ignore that section,
// and ignoring a section such as auth would leave the registry open.
func (o *oldFile) checkSections(sections []string) error {
	found := maps.Clone(o.settings)
	for key, value := range o.file {
		if !isFlavor(value) && !isSection(found[key]) {
			found[key] = value
		}
	}
	for _, key := range sortedKeys(found) {
		if slices.Contains(sections, strings.ToLower(key)) && isSection(found[key]) {
			return lineErrorf(`%s: a file of docker-registry 0.9 cannot have this section; `+
				`remove it, convert the file with "convert-config", and add the section to the result`, key)
		}
	}
	return nil
}

// isSection reports whether a value is a mapping or a list with some content.
func isSection(v any) bool {
	switch v := v.(type) {
	case map[string]any:
		return !empty(v)
	case []any:
		return len(v) > 0
	}
	return false
}

// isFlavor reports whether a top-level value is a flavor. It looks for typical keys inside the
// value, such as "storage". The value's name would prove nothing: "mirror", for example, can be a
// flavor or a section of the current format.
func isFlavor(v any) bool {
	flavor, _ := v.(map[string]any)
	for key := range flavor {
		if strings.HasPrefix(key, optionPrefix) || slices.Contains([]string{"storage", "loglevel", "mirroring", "include", "_include"}, key) {
			return true
		}
	}
	return false
}

// choose returns the settings of the flavor that SETTINGS_FLAVOR selects, or of the default flavor.
// For a file without flavors, it returns the top-level settings.
func (o *oldFile) choose() (map[string]any, error) {
	name, set := o.env(flavorVariable)
	if !set {
		name = defaultFlavor
	}
	_, flat := o.file["storage"].(string)
	if set && name == "" || !set && flat {
		return o.file, nil
	}
	o.flavor = name
	flavor, err := o.inherit(name, nil)
	if err != nil {
		return flavor, err
	}
	if name == commonFlavor {
		return flavor, nil
	}
	// Before docker-registry 0.8, every flavor implicitly included the flavor named "common".
	if _, ok := o.file[commonFlavor]; ok {
		common, err := o.inherit(commonFlavor, nil)
		return merged(flavor, common), err
	}
	return flavor, nil
}

// maxIncludes limits the number of flavors that one flavor includes, directly or indirectly.
const maxIncludes = 1000

// inherit returns the settings of the named flavor, merged with those of the flavors that its keys
// "include" and "_include" list. It fails if the includes form a cycle. It need not handle YAML
// merge keys (<<: *common), which have already been resolved.
func (o *oldFile) inherit(name string, includedBy []string) (map[string]any, error) {
	flavor, ok := o.file[name].(map[string]any)
	switch {
	case ok:
	case len(includedBy) > 0:
		return nil, lineErrorf("flavor %s includes %s, which is not in the file", includedBy[len(includedBy)-1], name)
	default:
		return nil, lineErrorf("flavor %s is not in the file; choose one with %s in the environment: %s", name, flavorVariable, strings.Join(o.flavors(), ", "))
	}
	if len(includedBy) == 0 {
		o.includes = 0
	}
	o.includes++
	if o.includes > maxIncludes { // Repeated includes can grow exponentially.
		return nil, lineErrorf("flavor %s includes more than %d others", includedBy[0], maxIncludes)
	}
	if slices.Contains(includedBy, name) {
		return nil, lineErrorf("flavor %s includes itself: %s", name, strings.Join(append(includedBy, name), ", "))
	}
	includedBy = append(includedBy, name)
	result := merged(flavor, nil)
	for _, key := range []string{"_include", "include"} {
		v, ok := result[key]
		if !ok {
			continue
		}
		delete(result, key)
		list, isList := v.([]any)
		if !isList {
			list = []any{v}
		}
		for _, e := range slices.Backward(list) { // the last included flavor takes precedence
			switch e := e.(type) {
			case map[string]any: // such as include: *common
				result = merged(result, e)
			case string:
				below, err := o.inherit(e, includedBy)
				if err != nil {
					return nil, err
				}
				result = merged(result, below)
			default:
				return nil, lineErrorf("%s.%s: bad value %q; expected the name of a flavor, or an alias such as *common", name, key, fmt.Sprint(e))
			}
		}
	}
	return result, nil
}

// merged returns the union of a and b. Values in a take precedence.
func merged(a, b map[string]any) map[string]any {
	m := make(map[string]any, len(a)+len(b))
	for k, v := range b {
		m[k] = v
	}
	for k, v := range a {
		m[k] = v
	}
	return m
}

// flavors returns the flavors that can be selected. Those that use Elliptics come first.
func (o *oldFile) flavors() (names []string) {
	for _, name := range sortedKeys(o.file) {
		if _, ok := o.file[name].(map[string]any); ok && name != commonFlavor {
			names = append(names, name)
		}
	}
	slices.SortStableFunc(names, func(a, b string) int { return o.rank(a) - o.rank(b) })
	return names
}

func (o *oldFile) rank(flavor string) int {
	if f, _ := o.inherit(flavor, nil); f["storage"] == storageName {
		return 0
	}
	return 1
}

// evaluate returns a copy of m in which each value of the form _env:VARIABLE:default is replaced by
// the value of that environment variable, or by the default if the variable is not set.
func (o *oldFile) evaluate(path string, m map[string]any) (map[string]any, error) {
	result := make(map[string]any, len(m))
	for _, key := range sortedKeys(m) {
		v := m[key]
		if s, ok := v.(string); ok {
			rest, isEnv := strings.CutPrefix(s, "_env:")
			if isEnv {
				variable, value, _ := strings.Cut(rest, ":")
				o.variables[path+key] = variable
				if found, ok := o.env(variable); ok {
					value = found
				}
				var err error
				if v, err = fromVariable(value); err != nil {
					return nil, lineErrorf("%s%s: the value of %s in the environment, or its default, is not YAML", path, key, variable)
				}
			}
		}
		if below, ok := v.(map[string]any); ok {
			var err error
			if v, err = o.evaluate(path+key+".", below); err != nil {
				return nil, err
			}
		}
		result[key] = v
	}
	return result, nil
}

// fromVariable converts the text of an environment variable to a configuration value. It parses
// lists, mappings, numbers, and booleans as YAML. It returns any other text as a string, without
// surrounding quotes.
func fromVariable(value string) (any, error) {
	value = strings.TrimSpace(value)
	n, err := yamldoc.Parse([]byte(value))
	if strings.HasPrefix(value, "[") || strings.HasPrefix(value, "{") {
		return yamldoc.Native(n), err
	}
	v := yamldoc.Native(n)
	if _, isText := v.(string); isText || err != nil || strings.HasPrefix(value, "#") {
		return yamldoc.Unquote(value), nil
	}
	return v, nil
}

const optionPrefix = "elliptics_"

// storage checks that the storage is Elliptics, and returns the old driver's options that have a
// value, keyed by their old names.
func (o *oldFile) storage() (map[string]any, error) {
	switch s := o.settings["storage"].(type) {
	case nil:
		return nil, lineErrorf("storage: missing%s; expected storage: %s", o.inFlavor(), storageName)
	case string:
		if s == storageName {
			break
		}
		hint := ""
		if names := o.flavors(); len(names) > 0 && o.rank(names[0]) == 0 && names[0] != o.flavor {
			hint = fmt.Sprintf("; the flavor %s is on Elliptics: choose it with %s=%s in the environment", names[0], flavorVariable, names[0])
		}
		return nil, lineErrorf("storage: %s%s: this registry stores images in Elliptics only%s", s, o.inFlavor(), hint)
	default:
		return nil, lineErrorf("storage: bad value %q%s; expected the name of a storage", fmt.Sprint(s), o.inFlavor())
	}
	options := make(map[string]any)
	for _, key := range sortedKeys(o.settings) {
		if v := o.settings[key]; strings.HasPrefix(key, optionPrefix) && key != familyOption && !IsUnset(OptionKeys[key], yamldoc.ToNode(v)) {
			options[key] = v
		}
	}
	nodes, err := o.nodes(options["elliptics_nodes"])
	if err != nil {
		return nil, err
	}
	if nodes != nil {
		options["elliptics_nodes"] = nodes
	} else if variable, ok := o.variables["elliptics_nodes"]; ok {
		return nil, lineErrorf("elliptics_nodes: %s is not set in the environment, and has no default", variable)
	} else {
		return nil, errors.New("elliptics_nodes: missing; expected a list of host:port:family")
	}
	return options, nil
}

// familyOption is the old option that set the address family of all nodes, before each node had its
// own family.
const familyOption = "elliptics_addr_family"

// nodes converts the old file's Elliptics nodes to a list of host:port:family, adding the address
// family where it is missing. Before version 0.1, the Python driver took nodes without a family,
// either as a list of host:port or as a mapping of hosts to ports.
func (o *oldFile) nodes(v any) (any, error) {
	family := "2"
	if f, ok := o.settings[familyOption]; ok && f != nil {
		family = fmt.Sprint(f)
		if family != "2" && family != "10" {
			return nil, lineErrorf("%s: bad value %q; expected 2 (IPv4) or 10 (IPv6)", familyOption, family)
		}
	}
	var list []string
	if m, ok := v.(map[string]any); ok {
		for _, host := range sortedKeys(m) {
			list = append(list, fmt.Sprint(host, ":", m[host]))
		}
	} else if list, ok = yamldoc.Words(yamldoc.ToNode(v)); !ok && v != nil {
		return v, nil // Keep the malformed value, which the caller of Convert rejects during validation.
	}
	for i, n := range list {
		if strings.Count(n, ":") == 1 {
			list[i] = n + ":" + family
		}
	}
	if len(list) == 0 {
		return nil, nil
	}
	return list, nil
}

func (o *oldFile) inFlavor() string {
	if o.flavor == "" {
		return ""
	}
	return " in flavor " + o.flavor
}

// known lists the keys of docker-registry 0.9, except for the options of storage drivers. Each
// value tells the user why the key has no effect in this registry. An empty value means that no
// notice is needed, because the key is converted, or because this registry always does what the key
// asks for.
var known = map[string]string{
	"storage": "", "flavor": "", "loglevel": "", "secret_key": "", familyOption: "", "issue": "",
	"debug":                     "see log.level",
	"standalone":                "this registry never uses an index, so nobody has to log in until you configure auth",
	"index_endpoint":            "this registry never uses an index",
	"disable_token_auth":        "see auth.token",
	"privileged_key":            "see auth.htpasswd and auth.token",
	"storage_redirect":          "blobs always come from the registry",
	"storage_path":              "for another storage; the images are in elliptics_namespace",
	"storage_alternate":         "for another storage",
	"search_backend":            "search needs no configuration",
	"sqlalchemy_index_database": "search needs no configuration",
	"mirroring":                 "see proxy.remoteurl",
	"cache":                     "no cache is needed",
	"cache_lru":                 "no cache is needed",
	"email_exceptions":          "watch the log instead",
	"bugsnag":                   "watch the log instead",
	"cors":                      "see http.headers",
	"cloudfront":                "for another storage",
	"oauth2":                    "for another storage",
}

// switches maps each optional section of docker-registry to the key within it that turns the
// feature on. For example, the section "cache" has no effect unless its key "host" is set.
var switches = map[string]string{
	"cache": "host", "cache_lru": "host", "cors": "origins", "email_exceptions": "smtp_host", "mirroring": "source",
}

// otherStorages lists the key prefixes of docker-registry's other storage drivers.
var otherStorages = []string{"s3_", "boto_", "gs_", "swift_", "glance_", "azure_", "oss_"}

// ignored returns the keys that had an effect in docker-registry, but have no effect in this
// registry.
func (o *oldFile) ignored() (list []string) {
	for _, key := range sortedKeys(o.settings) {
		why, isKnown := known[key]
		if strings.HasPrefix(key, optionPrefix) || isKnown && why == "" || !o.hadEffect(key) {
			continue
		}
		if slices.ContainsFunc(otherStorages, func(p string) bool { return strings.HasPrefix(key, p) }) {
			why = "for another storage"
		} else if !isKnown {
			why = "unknown key" + suggest.DidYouMean(key, append(sortedKeys(known), "elliptics_nodes"))
		}
		list = append(list, key+": "+why)
	}
	return list
}

// hadEffect reports whether a key had any effect in docker-registry. The mere presence of the key
// does not show that, because docker-registry's sample files, which operators copy, contain every
// key.
func (o *oldFile) hadEffect(key string) bool {
	v := o.settings[key]
	switch key {
	case "standalone":
		return v == false
	case "index_endpoint":
		return o.settings["standalone"] == false
	case "sqlalchemy_index_database":
		return !empty(o.settings["search_backend"])
	}
	if section, ok := v.(map[string]any); ok && switches[key] != "" {
		v = section[switches[key]]
	}
	return v != false && !empty(v)
}

// empty reports whether a value has no contents at any depth.
func empty(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case string:
		return v == ""
	case map[string]any:
		for _, below := range v {
			if !empty(below) {
				return false
			}
		}
		return true
	}
	return false
}

// oldAddress returns the address in docker-registry's variables REGISTRY_HOST and REGISTRY_PORT.
// Unlike in docker-registry, the default host is loopback, because an old file has no logins.
func (o *oldFile) oldAddress() string {
	host, port := "127.0.0.1", "5000"
	if v, _ := o.env("REGISTRY_HOST"); v != "" {
		host = v
	}
	if v, _ := o.env("REGISTRY_PORT"); v != "" {
		port = v
	}
	return host + ":" + port
}

// IsAddressVariable reports whether an environment variable is one of those that set the old
// registry's address.
func IsAddressVariable(variable string) bool {
	return strings.HasPrefix(variable, "REGISTRY_HOST=") || strings.HasPrefix(variable, "REGISTRY_PORT=")
}

// oldLevels maps Python's log levels to the log levels of this registry.
var oldLevels = map[string]string{"debug": "debug", "info": "info", "warning": "warn", "warn": "warn", "error": "error", "critical": "error", "fatal": "error"}

// print returns the text of the converted file.
func (o *oldFile) print(options map[string]any, ignored []string) []byte {
	var b bytes.Buffer
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("# Converted from a configuration of docker-registry%s.", comment(o.inFlavor()))
	line("version: 0.1")
	level := oldLevels[strings.ToLower(fmt.Sprint(o.settings["loglevel"]))]
	if level == "" {
		level = "info" // docker-registry's default
	}
	line("log:\n  level: %s", level)
	line("http:\n  addr: %s  # beyond loopback, the registry needs logins or \"auth: none\"", inline(o.oldAddress()))
	if s := o.settings["secret_key"]; !empty(s) {
		line("  secret: %s", inline(fmt.Sprint(s)))
	} else {
		line("  # secret: a long random text, the same in all registries on the cluster")
	}
	line("storage:\n  %s:", storageName)
	for _, old := range sortedKeys(options) {
		name := OptionKeys[old]
		was := "was " + old
		if variable, ok := o.variables[old]; ok {
			was += fmt.Sprintf(", from %s; now REGISTRY_STORAGE_ELLIPTICS_%s overrides it", variable, strings.ToUpper(name))
		}
		line("    %s: %s  # %s", name, inline(options[old]), comment(was))
	}
	line("  delete:\n    enabled: true  # as in the old registry")
	if len(ignored) > 0 {
		line("# Omitted, without effect in this registry:")
		for _, i := range ignored {
			line("#   %s", comment(i))
		}
	}
	return b.Bytes()
}

// comment makes text from the old file safe for use in a YAML comment. It replaces line breaks and
// control characters with spaces, so that the text cannot end the comment.
func comment(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x85 || r == 0x2028 || r == 0x2029 {
			return ' '
		}
		return r
	}, s)
}

// inline returns a value as a line of JSON, which is also YAML.
func inline(v any) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if e.Encode(v) != nil {
		return fmt.Sprintf("%q", fmt.Sprint(v))
	}
	return strings.TrimSpace(b.String())
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// lineErrorf is like fmt.Errorf, but quotes the message if it contains control characters, so that
// the message always fits on one line.
func lineErrorf(format string, args ...any) error {
	message := fmt.Sprintf(format, args...)
	if strings.ContainsFunc(message, unicode.IsControl) {
		message = strconv.Quote(message)
	}
	return errors.New(message)
}
