package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// variablePrefix starts the name of each environment variable that overrides a key. For example,
// REGISTRY_HTTP_ADDR overrides http.addr, as in Distribution.
const variablePrefix = "REGISTRY_"

// foreignVariable matches REGISTRY_ variables that are not meant for this program. Podman and
// skopeo use REGISTRY_AUTH_FILE. Kubernetes sets variables such as REGISTRY_SERVICE_HOST and
// REGISTRY_PORT in every pod if the name of a service begins with "registry".
var foreignVariable = regexp.MustCompile(`^REGISTRY_(AUTH_FILE=|(.*_)?(SERVICE_HOST=|SERVICE_PORT(_[A-Z0-9_]+)?=|PORT=[a-z]+://|PORT_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?=))`)

// isForeign reports whether a NAME=VALUE pair is meant for another program. Scripts use names such
// as REGISTRY_STATUS and REGISTRY_STATS, which must not be taken for the status section.
func isForeign(variable string) bool {
	if strings.HasPrefix(variable, variablePrefix+"STAT") {
		return !strings.HasPrefix(variable, variablePrefix+"STATUS_NOTICE")
	}
	return foreignVariable.MatchString(variable)
}

// override applies the REGISTRY_ environment variables to a YAML document. An unknown variable
// whose name resembles a key is an error, because it may be a misspelled attempt to enable
// authentication, and ignoring it would leave the registry open. Any other unknown REGISTRY_
// variable causes only a warning.
func (d *decoder) override(root *yaml.Node, environ []string) {
	s3 := s3Variables(environ)
	// Sort the variables, so that the variable for a section is applied before the variables for
	// the keys in that section.
	for _, variable := range slices.Sorted(slices.Values(environ)) {
		name, value, _ := strings.Cut(variable, "=")
		rest, ours := strings.CutPrefix(name, variablePrefix)
		if meant := misspelledPrefix(name); meant != "" && !isForeign(meant+"="+value) {
			d.wrong = append(d.wrong, mistake{variable: name, text: "unknown variable; did you mean " + meant + "?"})
		}
		if !ours || isForeign(variable) {
			continue
		}
		if strings.HasPrefix(name, s3Prefix) {
			if s3 != nil { // One message covers all of these variables.
				d.wrong = append(d.wrong, mistake{variable: s3Prefix + "*", text: s3Advice(s3)})
			}
			s3 = nil
			continue
		}
		o := overrider{name: name, payload: strings.TrimSpace(value), variables: d.variables}
		path := strings.Split(rest, "_")
		_, err := o.set(field{typ: reflect.TypeFor[Config]()}, root, path, "")
		if isBelow(o.replaced, "policy") {
			d.ruleOverrides = append(d.ruleOverrides, name)
		}
		if errors.Is(err, errUnrelated) {
			d.warnings = append(d.warnings, mistake{variable: name, text: "unknown variable, ignored"})
		} else if err != nil {
			d.wrong = append(d.wrong, mistake{variable: name, text: err.Error()})
		}
	}
}

// s3Prefix starts the variables of Distribution's s3 driver.
const s3Prefix = variablePrefix + "STORAGE_S3_"

// s3Variables collects the REGISTRY_STORAGE_S3_* variables into a YAML mapping that has the form of
// Distribution's storage.s3 section.
func s3Variables(environ []string) *yaml.Node {
	section := &yaml.Node{Kind: yaml.MappingNode}
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if key, ok := strings.CutPrefix(name, s3Prefix); ok {
			yamldoc.Put(section, strings.ToLower(key), yamldoc.ToNode(yamldoc.Unquote(strings.TrimSpace(value))))
		}
	}
	return section
}

// misspelledPrefix detects an environment variable that is meant to set a configuration key, but
// has a typo in its REGISTRY_ prefix, such as REGSTRY_HTTP_ADDR. It returns the corrected name, or
// "" for any other variable.
func misspelledPrefix(name string) string {
	prefix, rest, _ := strings.Cut(name, "_")
	key, _, _ := strings.Cut(rest, "_")
	if _, known := fieldsOf(reflect.TypeFor[Config]())[strings.ToLower(key)]; !known || prefix+"_" == variablePrefix {
		return ""
	}
	if _, slip := suggest.Slip(prefix, []string{"REGISTRY"}); !slip && !strings.EqualFold(prefix+"_", variablePrefix) {
		return ""
	}
	return variablePrefix + strings.ToUpper(rest)
}

// errUnrelated is the error for a REGISTRY_ environment variable whose name resembles no
// configuration key, and which is therefore probably meant for another program.
var errUnrelated = errors.New("the variable belongs to another program")

type overrider struct {
	name, payload string
	variables     map[*yaml.Node]string
	replaced      string // the key whose value the variable has replaced, or ""
}

// set applies the environment variable to the YAML node "current", and returns the updated node. It
// recurses along the variable's name: currentKey is the path of "current", and rest is the
// remainder of the name. For REGISTRY_HTTP_TLS_KEY, one call has the currentKey "http" and the rest
// [TLS KEY].
func (o *overrider) set(f field, current *yaml.Node, rest []string, currentKey string) (*yaml.Node, error) {
	for f.typ.Kind() == reflect.Pointer {
		f.typ = f.typ.Elem()
	}
	if f.typ == reflect.TypeFor[Ignored]() {
		return current, nil
	}
	if len(rest) == 0 {
		if !yamldoc.IsNull(current) {
			o.replaced = currentKey
		}
		return o.value(f, currentKey)
	}
	name := rest[0]
	switch f.typ.Kind() {
	case reflect.Slice:
		if f.want != "" {
			// A variable cannot set a single entry of a list in storage.elliptics, only the whole
			// list. The test above detects that section, because only its keys set f.want.
			break
		}
		return o.item(f, expandUpstreams(f.typ, current, o.variables), rest, currentKey)
	case reflect.Map:
		m, key := o.section(current), strings.ToLower(name)
		for i := 0; i < len(m.Content); i += 2 {
			if strings.EqualFold(m.Content[i].Value, name) {
				key = m.Content[i].Value
			}
		}
		v, err := o.set(field{typ: f.typ.Elem()}, yamldoc.Get(m, key), rest[1:], currentKey+"."+key)
		if err == nil {
			yamldoc.Put(m, key, v)
		}
		return m, err
	case reflect.Struct:
		key := strings.ToLower(name)
		below, ok := fieldsOf(f.typ)[key]
		if !ok {
			return current, o.unknown(f.typ, rest, currentKey)
		}
		m := o.section(current)
		v, err := o.set(below, yamldoc.Get(m, key), rest[1:], strings.TrimPrefix(currentKey+"."+key, "."))
		if err == nil {
			yamldoc.Put(m, key, v)
		}
		return m, err
	}
	return current, fmt.Errorf("unknown variable; %s has no keys below it", currentKey)
}

// item applies the environment variable to one entry of a YAML list. The first element of rest is
// the entry's index. If that index equals the length of the list, item appends a new entry.
func (o *overrider) item(f field, current *yaml.Node, rest []string, currentKey string) (*yaml.Node, error) {
	list := current
	if yamldoc.IsNull(current) || current.Kind != yaml.SequenceNode {
		list = &yaml.Node{Kind: yaml.SequenceNode}
		if !yamldoc.IsNull(current) {
			list.Content = []*yaml.Node{current}
		}
	}
	entries := len(list.Content)
	i, err := strconv.Atoi(rest[0])
	if err != nil || i < 0 || i > entries {
		return current, fmt.Errorf("%s has %d entries; expected a number from 0 to %d in place of %s", currentKey, entries, entries, rest[0])
	}
	items := slices.Clone(list.Content) // A variable with a mistake must not change the list.
	if i == entries {
		items = append(items, nil)
	}
	items[i], err = o.set(field{typ: f.typ.Elem(), is: f.is}, items[i], rest[1:], fmt.Sprintf("%s[%d]", currentKey, i))
	if err == nil {
		list.Content = items
	}
	return list, err
}

// unknown returns the error for an environment variable whose name matches no configuration key.
// The error suggests a similar name if there is one.
func (o *overrider) unknown(section reflect.Type, path []string, where string) error {
	// Scripts use short variable names such as REGISTRY_TAG and REGISTRY_PATH for their own
	// purposes. A name with only one word after the prefix is therefore an error only if that word
	// is one typo away from a top-level key.
	if where == "" && len(path) == 1 {
		if key, slip := suggest.Slip(path[0], sortedKeys(fieldsOf(section))); slip {
			return fmt.Errorf("unknown variable; did you mean %s%s?", variablePrefix, strings.ToUpper(key))
		}
		return errUnrelated
	}
	rest := strings.Join(path, "_")
	begin := strings.TrimSuffix(o.name, rest)
	index := "0" // the list index to use in suggested names
	if i := slices.IndexFunc(path, func(s string) bool { return number.MatchString(s) }); i >= 0 {
		index = path[i]
	}
	if best, near := suggest.Nearest(rest, variablesOf(section, index)); near {
		return fmt.Errorf("unknown variable; did you mean %s%s?", begin, best)
	}
	switch where {
	case "":
		return errUnrelated
	case "storage":
		if rest == "S3" {
			return errors.New(s3Advice(nil))
		}
		if path[0] == "FILESYSTEM" {
			return errors.New("this registry stores images in Elliptics; use the container image whose tag ends in -compat, " +
				"or set REGISTRY_STORAGE_ELLIPTICS_EMBEDDED to a new directory, and " + importAdvice)
		}
		return errors.New("this registry stores images in Elliptics; its variables begin with REGISTRY_STORAGE_ELLIPTICS_; " + importAdvice)
	}
	var known []string
	for _, key := range sortedKeys(fieldsOf(section)) {
		if !strings.Contains(key, "_") {
			known = append(known, begin+strings.ToUpper(key))
		}
	}
	return errors.New("unknown variable; the known variables are " + strings.Join(known, ", ") + ", and variables that begin with them")
}

var number = regexp.MustCompile(`^[0-9]+$`)

// variablesOf lists all keys below a section of type t, spelled as in environment variables. For
// the section http, one result is TLS_KEY. A key inside a list of sections gets index as its
// position, as in ENDPOINTS_0_URL for the index "0".
func variablesOf(t reflect.Type, index string) (list []string) {
	below := make(map[string]reflect.Type)
	switch {
	case t.Kind() == reflect.Pointer:
		return variablesOf(t.Elem(), index)
	case t.Kind() == reflect.Struct:
		for key, f := range fieldsOf(t) {
			below[key] = f.typ
		}
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct:
		below[index] = t.Elem()
	}
	for key, t := range below {
		key = strings.ToUpper(key)
		list = append(list, key)
		for _, v := range variablesOf(t, index) {
			list = append(list, key+"_"+v)
		}
	}
	slices.Sort(list)
	return list
}

// section returns a YAML node as a mapping, so that a key can be set in it. A mapping is returned
// unchanged. A scalar becomes the only key of a new mapping, so "storage: elliptics" turns into a
// storage section with the key elliptics. Anything else yields an empty mapping.
func (o *overrider) section(now *yaml.Node) *yaml.Node {
	if now != nil && now.Kind == yaml.MappingNode {
		return now
	}
	m := &yaml.Node{Kind: yaml.MappingNode}
	o.variables[m] = o.name
	if name, ok := yamldoc.Text(now); ok && name != "" {
		yamldoc.Put(m, name, yamldoc.ToNode(nil))
	}
	return m
}

// value parses the variable's value according to the type of the key. For a key of a scalar type,
// such as a string, the value is taken literally. For other keys, it is parsed as YAML. The value
// "null" removes a key of any type.
func (o *overrider) value(f field, where string) (*yaml.Node, error) {
	if o.payload == "" {
		// An empty value usually comes from a variable that was never filled in. Refuse it, because
		// treating it as null could disable the authentication that the file requires.
		return nil, fmt.Errorf("the value is empty; unset the variable, or use null to remove %s", where)
	}
	var n *yaml.Node
	switch {
	case o.payload == "null":
		n = yamldoc.ToNode(nil)
	case f.typ.Kind() == reflect.Interface: // the free-form values of log.fields
		n = &yaml.Node{Kind: yaml.ScalarNode, Value: o.payload}
		if read, err := yamldoc.Parse([]byte(o.payload)); err == nil && read != nil {
			n = read
		}
	case isScalar(f.typ):
		n = yamldoc.ToNode(yamldoc.Unquote(o.payload))
	default:
		read, err := yamldoc.Parse([]byte(o.payload))
		isList := f.typ.Kind() == reflect.Slice && isScalar(f.typ.Elem())
		switch {
		case isList && (err != nil || read == nil || read.Kind != yaml.SequenceNode):
			n = yamldoc.ToNode(yamldoc.Unquote(o.payload))
		case err != nil || read == nil:
			return nil, errors.New(where + ": bad value; expected " + expected(f) + ", in YAML")
		case read.Kind == yaml.ScalarNode && f.typ.Kind() == reflect.Struct: // such as REGISTRY_STORAGE=elliptics
			n = o.section(read)
		default:
			n = read
		}
	}
	o.mark(n)
	return n, nil
}

func isScalar(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.String, reflect.Bool, reflect.Int, reflect.Int64:
		return true
	}
	return t == reflect.TypeFor[time.Duration]()
}

// mark records that the environment variable is the source of a YAML node and of all nodes below
// it, so that errors can name the variable.
func (o *overrider) mark(n *yaml.Node) {
	o.variables[n] = o.name
	for _, below := range n.Content {
		o.mark(below)
	}
}
