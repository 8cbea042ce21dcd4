package config

import (
	"reflect"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/oldconfig"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// IsOld reports whether a file is a configuration of docker-registry 0.9. It fails if the file is
// not valid YAML or is a configuration of zot.
func IsOld(text []byte) (bool, error) {
	root, err := yamldoc.Parse(text)
	if isZot(root) {
		return false, errZot
	}
	return oldconfig.Detect(root), err
}

// ConvertOld converts and validates a configuration file of docker-registry 0.9. The error names
// each key that cannot be converted, using its old name.
func ConvertOld(text []byte) (*oldconfig.Converted, error) {
	root, err := yamldoc.Parse(text)
	if err != nil {
		return nil, err
	}
	return convertOld(root)
}

func convertOld(root *yaml.Node) (*oldconfig.Converted, error) {
	var sections []string
	for key, f := range fieldsOf(reflect.TypeFor[Config]()) {
		if f.typ != reflect.TypeFor[Ignored]() {
			sections = append(sections, key)
		}
	}
	c, err := oldconfig.Convert(root, sections)
	if err != nil {
		return nil, err
	}
	d := &decoder{}
	d.parameters(c.Options, "")
	if len(d.wrong) > 0 {
		return nil, d.wrong
	}
	return c, nil
}
