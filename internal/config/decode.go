package config

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// ellipticsKeys is the placeholder type of storage.elliptics. The keys of that section are defined
// in the package-level map named parameters.
type ellipticsKeys struct{}

// field describes a key of a section.
type field struct {
	typ reflect.Type
	is  string // the "is" struct tag, which names the kind of value, such as "path"; see kindOf
	// want describes the valid values for error messages. If it is empty, the description is
	// derived from the fields "typ" and "is".
	want  string
	index []int // the field's position; see reflect.Value.FieldByIndex
}

var fieldCache sync.Map // map[reflect.Type]map[string]field

// fieldsOf returns the fields of a section's struct type t, indexed by their YAML keys.
func fieldsOf(t reflect.Type) map[string]field {
	if found, ok := fieldCache.Load(t); ok {
		return found.(map[string]field)
	}
	fields := make(map[string]field)
	if t == reflect.TypeFor[ellipticsKeys]() {
		for name, p := range parameters {
			fields[name] = field{typ: p.form, want: p.want}
		}
	} else {
		for _, f := range reflect.VisibleFields(t) {
			if !f.Anonymous { // The fields of an embedded struct are keys of the section itself.
				fields[strings.ToLower(f.Name)] = field{typ: f.Type, is: f.Tag.Get("is"), index: f.Index}
			}
		}
	}
	fieldCache.Store(t, fields)
	return fields
}

// place records the line or environment variable that set a key.
type place struct {
	line     int
	variable string
	value    *yaml.Node
}

// places maps each key to the place where it was set.
type places map[string]place

// of returns the place where a key was set. If the key is missing, it returns the place of the
// key's section.
func (p places) of(key string) place {
	for ; key != ""; key = key[:max(strings.LastIndexAny(key, ".["), 0)] {
		if found, ok := p[key]; ok {
			return found
		}
	}
	return place{}
}

// decoder decodes a document into a Config.
type decoder struct {
	variables     map[*yaml.Node]string // the environment variable that set each node
	places        places
	wrong         mistakes
	tolerated     mistakes // see Settings.Tolerated
	warnings      mistakes
	unsupported   []string // see Settings.Unsupported
	ruleOverrides []string // see Settings.RuleOverrides
	storage       Parameters
	authNone      AuthNone
	// item is the line number to report for a mistake in the list entry that is being checked. If
	// it is 0, the line of the key is reported instead.
	item int

	// decoded is the length that "wrong" had when decoding ended and the consistency checks began.
	// It lets refuse skip a second error about a key that could not be decoded.
	decoded    int
	isProposal bool // the sections other than proposedSections are those of a running registry
}

// add appends a mistake to the given list, together with the line or environment variable that set
// the key or its section.
func (d *decoder) add(to *mistakes, key, text string) {
	p := d.places.of(key)
	if d.item > 0 && p.variable == "" {
		p.line = d.item
	}
	*to = append(*to, mistake{line: p.line, variable: p.variable, key: key, text: text})
}

// warn reports a questionable setting, but lets the registry start.
func (d *decoder) warn(key, text string) { d.add(&d.warnings, key, text) }

// tolerate reports a mistake that fails check-config, but does not prevent a start, because earlier
// versions accepted it. See CheckServedRules for the exceptions.
func (d *decoder) tolerate(key, text string) { d.add(&d.tolerated, key, text) }

// refuse reports a mistake that prevents the registry from starting. It reports nothing if decoding
// has already found a mistake in the same key, in a section that contains the key, or in a key
// below it.
func (d *decoder) refuse(key, text string) {
	for _, m := range d.wrong[:min(d.decoded, maxMistakes)] {
		if key != "" && (isBelow(m.key, key) || isBelow(key, m.key)) {
			return
		}
	}
	d.add(&d.wrong, key, text)
}

// isBelow reports whether key equals section or is nested in it.
func isBelow(key, section string) bool {
	rest, ok := strings.CutPrefix(key, section)
	return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
}

func (d *decoder) bad(key string, value any, want string) {
	d.refuse(key, "bad value"+shown(key, value)+"; expected "+want)
}

// missing reports that a required key is absent. The suffix why must include its separator.
func (d *decoder) missing(key, why string) { d.refuse(key, "missing"+why) }

// addition tells the user which line sets a missing key, and where it belongs.
func (d *decoder) addition(key, value string) string {
	path := strings.Split(key, ".")
	for i := len(path) - 1; i > 0; i-- {
		if section := strings.Join(path[:i], "."); d.has(section) {
			return fmt.Sprintf("add this line to the section %s: %s: %s", section, path[i], value)
		}
		value = fmt.Sprintf("{%s: %s}", path[i], value)
	}
	return fmt.Sprintf("add this line: %s: %s", path[0], value)
}

// has reports whether the configuration contains a key, even if the key has no value.
func (d *decoder) has(key string) bool { _, ok := d.places[key]; return ok }

// given reports whether a key has a value.
func (d *decoder) given(key string) bool { return d.has(key) && !yamldoc.IsNull(d.places[key].value) }

// loginPrefix matches an address without a scheme that begins with USER:PASSWORD@.
var loginPrefix = regexp.MustCompile(`^[^:/@]+:[^@]+@[^:]+(:[0-9]+)?(/|$)`)

// shown returns the value of a key as an error message shows it: quoted, after a space. It returns
// "" if the value is not a scalar or may contain a secret.
func shown(key string, value any) string {
	if n, ok := value.(*yaml.Node); ok {
		s, isText := yamldoc.Text(n)
		if !isText {
			return ""
		}
		value = s
	}
	s := fmt.Sprint(value)
	if strings.HasSuffix(key, "].headers") || isBelow(key, "notifications") && (strings.HasSuffix(key, ".url") || strings.Contains(s, "://")) {
		return "" // Webhooks and health checks often have a secret in a header or in the URL's path.
	}
	if strings.HasSuffix(key, "secret") || strings.HasSuffix(key, "password") || key == "auth" || strings.HasPrefix(key, "auth.") && strings.Count(key, ".") == 1 {
		return ""
	}
	// Hide the entire URL if it may contain a password or a query string, which can hold a secret.
	// The URL may be too malformed to parse, so these parts cannot be cut out reliably.
	if loginPrefix.MatchString(s) && !isBelow(key, "policy") || strings.ContainsAny(s, "@?") && (strings.Contains(s, "://") || strings.HasSuffix(key, "url") || strings.HasSuffix(key, "uri")) {
		return ""
	}
	return fmt.Sprintf(" %q", s)
}

// decode decodes the value of a key. A null value counts as a missing key, except that a null
// storage.elliptics counts as an empty section.
func (d *decoder) decode(n *yaml.Node, to reflect.Value, f field, key string) {
	if yamldoc.IsNull(n) && to.Type() != reflect.TypeFor[ellipticsKeys]() {
		return
	}
	switch v := to.Addr().Interface().(type) {
	case *Ignored:
		if d.isSet(key) {
			d.unsupported = append(d.unsupported, key)
		}
		return
	case *ellipticsKeys:
		d.storage = d.parameters(n, key+".")
		return
	case *http.Header:
		*v = d.headers(n, key)
		return
	case *map[string][]string:
		*v = d.groups(n, f, key)
		return
	case *time.Duration:
		*v = d.duration(n, f.is, key)
		return
	case *Size:
		s, ok := yamldoc.Text(n)
		size, isSize := ParseSize(s)
		if _, bare := parseNumber(s); bare && size > 0 && size < minBareSize {
			d.tolerate(key, fmt.Sprintf("%s is %[1]s bytes; write the unit, as in 500GiB or %[1]sB", strings.TrimSpace(s)))
		}
		*v = Size(size)
		if !ok || !isSize {
			d.bad(key, n, expected(f))
		}
		return
	}
	switch to.Kind() {
	case reflect.Pointer:
		to.Set(reflect.New(to.Type().Elem()))
		f.typ = to.Type().Elem()
		d.decode(n, to.Elem(), f, key)
	case reflect.Struct:
		d.section(n, to, f, key)
	case reflect.Slice:
		if to.Type().Elem().Kind() == reflect.String {
			to.Set(reflect.ValueOf(d.list(n, f, key)))
			return
		}
		n = expandUpstreams(to.Type(), n, d.variables)
		if n.Kind != yaml.SequenceNode {
			d.bad(key, n, "a list, such as [{...}]")
			return
		}
		to.Set(reflect.MakeSlice(to.Type(), len(n.Content), len(n.Content)))
		for i, item := range n.Content {
			at := fmt.Sprintf("%s[%d]", key, i)
			d.places[at] = place{item.Line, d.variables[item], item}
			d.decode(item, to.Index(i), field{typ: to.Type().Elem()}, at)
		}
	case reflect.Map: // The only other map is log.fields, whose values can have any type.
		m, ok := yamldoc.Native(n).(map[string]any)
		if !ok {
			d.bad(key, n, expected(f))
		}
		to.Set(reflect.ValueOf(m))
	default:
		d.scalar(n, to, f, key)
	}
}

// thousandWithDot matches 1.000, which is a thousand in many countries and 1 in YAML.
var thousandWithDot = regexp.MustCompile(`^[1-9][0-9]{0,2}\.000$`)

// scalar decodes a string, a number, or a boolean.
func (d *decoder) scalar(n *yaml.Node, to reflect.Value, f field, key string) {
	s, ok := yamldoc.Text(n)
	switch to.Kind() {
	case reflect.Bool:
		var b bool
		if b, ok = yamldoc.ParseBool(s); ok {
			to.SetBool(b)
		}
	case reflect.Int:
		if thousandWithDot.MatchString(s) {
			report := d.tolerate
			// A user who writes 1.000 may mean a thousand. Reading the value as 1 could make a
			// quota refuse images, or a retention rule delete them. In the policy section, this
			// mistake therefore prevents the registry from starting.
			if isBelow(key, "policy") {
				report = d.refuse
			}
			report(key, fmt.Sprintf("%s is ambiguous; write %s or %s", s, strings.TrimSuffix(s, ".000"), strings.Replace(s, ".", "", 1)))
		}
		var i int64
		if i, ok = parseNumber(s); ok && math.Abs(float64(i)) <= math.MaxInt32 {
			to.SetInt(i)
		} else {
			ok = false
		}
	case reflect.String:
		if ok {
			to.SetString(d.kind(s, f, key))
		}
	}
	if !ok {
		d.bad(key, n, expected(f))
	}
}

// kind validates and normalizes the string value s of a key. The field's "is" struct tag selects
// the rules, such as those for a path or a URL. It returns the normalized value.
func (d *decoder) kind(s string, f field, key string) string {
	k := kindOf(f.is)
	if strings.IndexAny(s, "“”„«»") == 0 {
		d.tolerate(key, "typographic quotes are part of the value; use straight quotes")
	}
	if strings.ContainsAny(s, yamldoc.Invisible) {
		d.warn(key, "the value has a no-break space or another invisible character; replace it unless it belongs there")
	}
	if k.read == nil {
		return s
	}
	read, err := k.read(s)
	switch {
	case errors.As(err, new(policy.Caveat)):
		d.warn(key, "bad value"+shown(key, s)+": "+err.Error())
	case errors.As(err, new(policy.Doubt)):
		d.tolerate(key, "bad value"+shown(key, s)+": "+err.Error())
	case errors.Is(err, errUnexpected):
		d.bad(key, s, k.want)
	case err != nil:
		d.refuse(key, "bad value"+shown(key, s)+": "+err.Error())
	}
	return read
}

// itemOf returns the rule for splitting a string into list items, for a field with the given "is"
// struct tag.
func itemOf(is string) yamldoc.ItemSyntax {
	switch is {
	case "repositories", "tags", "userrepositories", "robots":
		return yamldoc.Pattern
	case "path", "regexp":
		return yamldoc.FreeText
	case "clients":
		return yamldoc.Client
	case "claims":
		return yamldoc.Claim
	}
	return yamldoc.Word
}

// list decodes a list of strings.
func (d *decoder) list(n *yaml.Node, f field, key string) []string {
	list, ok := yamldoc.List(n, itemOf(f.is))
	if joined := yamldoc.SplitAtColon(n); f.is == "clients" && joined != "" {
		d.refuse(key, fmt.Sprintf("YAML reads a colon with a space after it as a key with a value; write %q without the space", joined))
	} else if !ok {
		d.bad(key, n, expected(f))
	}
	if n.Kind == yaml.ScalarNode {
		d.checkSplit(list, f, key)
	}
	for i := range list {
		d.item = d.lineOf(key, i, len(list))
		if d.item > 0 {
			d.places[fmt.Sprintf("%s[%d]", key, i)] = place{line: d.item}
		}
		list[i] = d.kind(list[i], f, key)
	}
	d.item = 0
	return list
}

// lineOf returns the line number of entry i of the list at the given key. entries is the length of
// the decoded list. lineOf returns 0 if the entries do not correspond one to one to the items of a
// YAML sequence, for example because they were split from a single string.
func (d *decoder) lineOf(key string, i, entries int) int {
	if n := d.places[key].value; n != nil && n.Kind == yaml.SequenceNode && len(n.Content) == entries {
		return n.Content[i].Line
	}
	return 0
}

// checkSplit checks a list that was written as a single string, and has been split into names. It
// reports a split that the author probably did not intend. For example, "group:company:Domain
// Admins" becomes two names, although it probably means one group. It also warns about the opposite
// case: a claim value that looks like a list, but was not split.
func (d *decoder) checkSplit(names []string, f field, key string) {
	for i, name := range names {
		if f.is == "claims" && strings.ContainsAny(name, yamldoc.Separators) {
			d.warn(key, fmt.Sprintf("%q is one value; write several as a list, such as [a, b]", name))
		}
		if f.is == "clients" && i > 0 && !strings.Contains(name, ":") && strings.HasPrefix(names[i-1], "group:") && strings.Count(names[i-1], ":") > 1 {
			d.tolerate(key, fmt.Sprintf("%q and %q are two names here; write a list, as in ['alice', 'group:company:Domain Admins']", names[i-1], name))
		}
	}
}

// headerName matches a valid name of an HTTP header (a "token" in RFC 9110). controls matches the
// control characters that a header value must not contain.
var (
	headerName = regexp.MustCompile("^[-!#$%&'*+.^_`|~0-9A-Za-z]+$")
	controls   = regexp.MustCompile(`[\x00-\x08\x0a-\x1f\x7f]`)
)

// headers decodes HTTP headers, whose names are case-insensitive.
func (d *decoder) headers(n *yaml.Node, key string) http.Header {
	if n.Kind != yaml.MappingNode {
		d.bad(key, n, "names and lists, such as X-Name: [value]")
		return nil
	}
	h := make(http.Header)
	for i := 0; i < len(n.Content); i += 2 {
		name, value := n.Content[i].Value, n.Content[i+1]
		if yamldoc.IsNull(value) {
			if !headerName.MatchString(name) { // Do not show the name, which may be a whole quoted header with a secret value.
				d.warn(key, "a header has no value, so it is not sent; write X-Name: [value], without quotes around the name")
			}
			continue
		}
		at := key + "." + name
		d.places[at] = place{n.Content[i].Line, d.variables[value], value}
		list, ok := yamldoc.Texts(value)
		switch {
		case !headerName.MatchString(name):
			d.refuse(at, "not a valid header name; use letters, digits, and hyphens, such as X-Name")
		case !ok:
			d.bad(at, value, "a list, such as [value]")
		case slices.ContainsFunc(list, controls.MatchString):
			d.refuse(at, "not a valid header value; remove line breaks and other control characters")
		}
		name = http.CanonicalHeaderKey(name)
		h[name] = append(h[name], list...)
	}
	return h
}

// groups decodes a mapping from names to lists of strings, such as policy.groups.
func (d *decoder) groups(n *yaml.Node, f field, key string) map[string][]string {
	if n.Kind != yaml.MappingNode {
		d.bad(key, n, expected(f))
		return nil
	}
	groups := make(map[string][]string)
	for i := 0; i < len(n.Content); i += 2 {
		name, value := n.Content[i].Value, n.Content[i+1]
		at := key + "." + name
		d.places[at] = place{n.Content[i].Line, d.variables[value], value}
		var members []string
		if !yamldoc.IsNull(value) {
			members = d.list(value, field{typ: f.typ.Elem(), is: f.is}, at)
		}
		groups[name] = members
	}
	return groups
}

// minBareSize is the smallest size, in bytes, that is accepted without a unit. A smaller number,
// such as 500, almost certainly lacks its unit.
const minBareSize = 1_000_000

// nanosecondsFrom is the smallest number without a unit that is read as nanoseconds, as in
// Distribution. A smaller number almost certainly lacks its unit.
const nanosecondsFrom = 100_000_000

// duration decodes a duration such as 30s. The argument "is" is the field's struct tag, such as
// "age" or "days". For those two tags, error messages suggest days as the unit.
//
// A number without a unit is an error, with two exceptions:
//
//   - Zero needs no unit.
//   - A number of at least nanosecondsFrom is read as nanoseconds, as in Distribution, and causes a
//     warning. This exception does not apply to fields with the tag "age".
func (d *decoder) duration(n *yaml.Node, is, key string) time.Duration {
	s, ok := yamldoc.Text(n)
	if bare, isNumber := parseNumber(s); ok && isNumber {
		switch {
		case bare == 0:
		case bare >= nanosecondsFrom && is != "age":
			d.warn(key, fmt.Sprintf("%s is interpreted as nanoseconds; write %s", s, time.Duration(bare)))
		case bare < 0:
			d.bad(key, n, "a duration, such as 30s")
		default:
			d.bad(key, n, "a duration with its unit, such as "+withLikelyUnit(bare, is, key))
		}
		return time.Duration(bare)
	}
	value, isDuration := ParseDuration(s)
	if !ok || !isDuration || value < 0 {
		want := "a duration, such as 30s"
		if is == "age" || is == "days" {
			want = "a duration, such as 30d or 720h"
		}
		d.bad(key, n, want)
	}
	return value
}

// withLikelyUnit formats n, a duration that was written without a unit, with the unit that was
// probably meant. For example, it turns 30 into "30s". The result is for error messages.
func withLikelyUnit(n int64, is, key string) string {
	name := key[strings.LastIndexByte(key, '.')+1:]
	unit := "s"
	switch {
	case is == "age" || is == "days" || name == "ttl" && n <= 366:
		unit = "d"
	case name == "age" && n <= 1000:
		unit = "h"
	case (name == "timeout" || name == "backoff") && n >= 100:
		unit = "ms"
	}
	return fmt.Sprint(n, unit)
}

// section decodes the YAML mapping n into the struct "to", and reports unknown keys.
func (d *decoder) section(n *yaml.Node, to reflect.Value, f field, key string) {
	fields := fieldsOf(to.Type())
	if n.Kind != yaml.MappingNode {
		s, _ := yamldoc.Text(n)
		if name, _, ok := strings.Cut(s, ":"); ok && fields[name].typ != nil { // Do not show the value, which may be a secret.
			d.refuse(key, fmt.Sprintf("the space after the colon is missing; write %s: value", name))
			return
		}
		d.bad(key, n, expected(f))
		return
	}
	below := key
	if below != "" {
		below += "."
	}
	for i := 0; i < len(n.Content); i += 2 {
		name, value := n.Content[i].Value, n.Content[i+1]
		if known, _, glued := strings.Cut(name, ":"); glued && fields[known].typ != nil {
			// YAML reads {key:value}, without a space after the colon, as a single key.
			d.places[below+known] = place{n.Content[i].Line, d.variables[value], value}
			d.refuse(below+known, fmt.Sprintf("the space after the colon is missing; write %s: value", known))
			continue
		}
		at := below + name
		d.places[at] = place{n.Content[i].Line, d.variables[value], value}
		f, ok := fields[name]
		_, near := suggest.Nearest(name, sortedKeys(fields))
		switch {
		case ok:
			d.decode(value, to.FieldByIndex(f.index), f, at)
		case key == "storage" && name == "s3":
			d.refuse(at, s3Advice(value))
		case key == "storage" && yamldoc.Get(n, Name) == nil && !near:
			d.refuse(at, "this registry stores images in Elliptics; set storage."+Name+".nodes or storage."+Name+".embedded to a new location, and "+importAdvice)
		case i > 0 && belongsBelow(fields[n.Content[i-2].Value], n.Content[i-1], name):
			d.refuse(at, fmt.Sprintf("unknown key; did you mean %s%s.%[3]s? Then indent the line", below, n.Content[i-2].Value, name))
		default:
			if meant := d.placeOf(name); meant != "" && !slip(name, fields) {
				d.refuse(at, "unknown key; did you mean "+meant+"?")
				continue
			}
			d.unknown(at, name, sortedKeys(fields))
		}
	}
}

// expected describes the valid values of a key.
func expected(f field) string {
	t := f.typ
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case f.want != "":
		return f.want
	case t == reflect.TypeFor[time.Duration]():
		return "a duration, such as 30s"
	case t == reflect.TypeFor[Size]():
		return "bytes, such as 500GiB"
	case t == reflect.TypeFor[Auth]():
		return "none, or the keys " + strings.Join(sortedKeys(fieldsOf(t)), ", ")
	}
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.Int:
		return "a number"
	case reflect.Struct:
		return "the keys " + strings.Join(sortedKeys(fieldsOf(t)), ", ")
	case reflect.Slice:
		return "a list, such as [a, b]"
	case reflect.Map:
		if t.Elem().Kind() == reflect.Slice {
			return "names with a list each, such as leads: [alice, bob]"
		}
		return "names and values"
	}
	return kindOf(f.is).want
}
