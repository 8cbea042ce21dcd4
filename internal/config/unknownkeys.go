package config

import (
	"maps"
	"reflect"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// importAdvice is the advice at the end of errors about the storage settings of another registry
// product.
const importAdvice = "copy existing images with elliptics-registry import (see docs/recipes/migration.md)"

func slip(name string, fields map[string]field) bool {
	_, ok := suggest.Slip(name, sortedKeys(fields))
	return ok || slices.Contains(sortedKeys(fields), name+"s")
}

// placeOf returns the correct path of a key that is in the wrong section. It searches the sections
// breadth-first for a key with the given name. It returns "" if no section has the key, or if
// several sections at the same depth have it.
func (d *decoder) placeOf(name string) (found string) {
	type section struct {
		path string
		typ  reflect.Type
	}
	for level := []section{{"", reflect.TypeFor[Config]()}}; found == "" && len(level) > 0 && len(d.wrong) <= maxMistakes; {
		var below []section
		for _, s := range level {
			fields := fieldsOf(s.typ)
			if s.path == "proxy." { // A misplaced key of TLS nearly always belongs to http.tls.
				fields = maps.Clone(fields)
				delete(fields, "tls")
			}
			if _, ok := fields[name]; ok && found != "" {
				return ""
			} else if ok {
				found = s.path + name
			}
			for _, key := range sortedKeys(fields) {
				t := fields[key].typ
				if t.Kind() == reflect.Pointer {
					t = t.Elem()
				}
				if t.Kind() == reflect.Struct {
					below = append(below, section{s.path + key + ".", t})
				}
			}
		}
		level = below
	}
	return found
}

// belongsBelow reports whether the unknown key "name" is just not indented enough, and belongs
// inside the preceding section. section and value describe that preceding section. The result is
// true if the section is empty, and accepts a key with this name.
func belongsBelow(section field, value *yaml.Node, name string) bool {
	if section.typ == nil || section.typ.Kind() != reflect.Struct || !yamldoc.IsNull(value) {
		return false
	}
	_, ok := fieldsOf(section.typ)[name]
	return ok
}

// otherNames maps common synonyms, and the keys of other programs, to the keys of this registry.
var otherNames = map[string]string{
	"address": "addr", "listen": "addr", "port": "addr", "bind": "addr",
	"cert": "certificate", "crt": "certificate", "privatekey": "key", "ca": "clientcas", "cacert": "clientcas",
	"url": "remoteurl", "upstream": "remoteurl", "user": "username", "pass": "password",
	"servers": "nodes", "remotes": "nodes", "datadir": "embedded", "directory": "embedded", "path": "embedded", "rootdirectory": "embedded",
}

func (d *decoder) unknown(key, name string, known []string) {
	if len(d.wrong) > maxMistakes {
		known = nil // Skip suggestions for errors that will not be shown.
	}
	others := slices.DeleteFunc(sortedKeys(otherNames), func(other string) bool { return !slices.Contains(known, otherNames[other]) })
	if _, near := suggest.Nearest(name, known); !near || slices.Contains(others, name) {
		if other, near := suggest.Nearest(name, others); near {
			d.refuse(key, "unknown key; did you mean "+otherNames[other]+"?")
			return
		}
	}
	d.refuse(key, "unknown key"+suggest.DidYouMean(name, known))
}

// didYouMean is suggest.DidYouMean for a mistake whose known names come from the file. It returns
// "" for a mistake that will not be shown, because the cost would otherwise be quadratic.
func (d *decoder) didYouMean(name string, known []string) string {
	if len(d.wrong) > maxMistakes {
		return ""
	}
	return suggest.DidYouMean(name, known)
}
