package config

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// savedKeys are the keys that a backup carries. They hold no secrets, and their defaults would open
// or delete something.
var savedKeys = []string{"policy", "bucket.history", "bucket.local", "log.keep"}

// SavedYAML returns the keys that a backup carries, as the file and the environment have set them.
// It returns "" if none is set.
func (s *Settings) SavedYAML() (string, error) {
	saved := &yaml.Node{Kind: yaml.MappingNode}
	for _, key := range savedKeys {
		value := s.lookUp(key)
		if yamldoc.IsNull(value) {
			continue
		}
		section, name, isNested := strings.Cut(key, ".")
		if !isNested {
			yamldoc.Put(saved, key, withoutComments(value))
			continue
		}
		if yamldoc.Get(saved, section) == nil {
			yamldoc.Put(saved, section, &yaml.Node{Kind: yaml.MappingNode})
		}
		yamldoc.Put(yamldoc.Get(saved, section), name, withoutComments(value))
	}
	if len(saved.Content) == 0 {
		return "", nil
	}
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(saved); err != nil {
		return "", err
	}
	err := encoder.Close()
	return text.String(), err
}

// SectionsOfPolicy names the sections of this configuration that define the policy's clients, keys,
// and cached repositories.
func (s *Settings) SectionsOfPolicy() []string {
	if yamldoc.IsNull(s.lookUp("policy")) {
		return nil
	}
	sections := []string{"auth.htpasswd", accountsKey, issuersKey, "auth.token", "signatures", "mirror", "proxy"}
	return slices.DeleteFunc(sections, func(key string) bool { return yamldoc.IsNull(s.lookUp(key)) })
}

// lookUp returns the value of a key such as log.keep, or nil.
func (s *Settings) lookUp(key string) *yaml.Node {
	n := s.root
	for name := range strings.SplitSeq(key, ".") {
		n = yamldoc.Get(n, name)
	}
	return n
}

// withoutComments copies a YAML value in its own style, but without its comments, in which people
// may have left a secret.
func withoutComments(n *yaml.Node) *yaml.Node {
	if yamldoc.IsNull(n) {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	}
	copied := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value}
	for i, item := range n.Content {
		if isValue := n.Kind == yaml.MappingNode && i%2 == 1; isValue && isRemoved(item) {
			copied.Content = copied.Content[:len(copied.Content)-1] // its key
			continue
		}
		copied.Content = append(copied.Content, withoutComments(item))
	}
	return copied
}
