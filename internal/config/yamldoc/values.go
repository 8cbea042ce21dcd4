package yamldoc

import (
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Text returns a scalar as it was written. For example, it does not parse 1.10 or 007 as a number,
// or !secret as a YAML tag.
func Text(n *yaml.Node) (string, bool) {
	if n == nil || n.Kind != yaml.ScalarNode || IsNull(n) {
		return "", false
	}
	s := n.Value
	if n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0 {
		s = strings.Trim(s, Invisible) // Pasted text often has invisible characters.
	}
	if strings.HasPrefix(n.Tag, "!") && !strings.HasPrefix(n.Tag, "!!") {
		s = strings.TrimSpace(n.Tag + " " + s)
	}
	return s, true
}

// Texts reads the values of an HTTP header, which may contain spaces and commas. It accepts either
// a YAML sequence or a single scalar, and never splits a value.
func Texts(n *yaml.Node) (list []string, ok bool) {
	if n.Kind != yaml.SequenceNode {
		s, ok := Text(n)
		return []string{s}, ok
	}
	for _, item := range n.Content {
		s, ok := Text(item)
		if !ok {
			return nil, false
		}
		list = append(list, s)
	}
	return list, true
}

// ParseBool parses the spellings of YAML 1.1 for true and false.
func ParseBool(s string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(s)) {
	case "true", "yes", "on", "y":
		return true, true
	case "false", "no", "off", "n":
		return false, true
	}
	return false, false
}

// Native converts a value to the Go type that corresponds to its YAML type, unless the conversion
// would change how the value is spelled. For example, 5000 becomes a number, but 1.10 stays a
// string.
func Native(n *yaml.Node) any {
	switch {
	case IsNull(n):
		return nil
	case n.Kind == yaml.SequenceNode:
		list := make([]any, 0, len(n.Content))
		for _, item := range n.Content {
			list = append(list, Native(item))
		}
		return list
	case n.Kind == yaml.MappingNode:
		m := make(map[string]any, len(n.Content)/2)
		for i := 0; i < len(n.Content); i += 2 {
			m[n.Content[i].Value] = Native(n.Content[i+1])
		}
		return m
	}
	s, _ := Text(n)
	switch n.Tag {
	case "!!int":
		if i, err := strconv.Atoi(s); err == nil && strconv.Itoa(i) == s {
			return i
		}
	case "!!float":
		if f, err := strconv.ParseFloat(s, 64); err == nil && strconv.FormatFloat(f, 'f', -1, 64) == s {
			return f
		}
	case "!!bool":
		if b, ok := ParseBool(s); ok {
			return b
		}
	}
	return s
}

// ToNode converts a value that another YAML parser has decoded into a YAML node.
func ToNode(v any) *yaml.Node {
	var items []any
	switch v := v.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
	case string:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: v}
	case []any:
		items = v
	case []string:
		for _, s := range v {
			items = append(items, s)
		}
	case map[string]any, map[any]any:
		return &yaml.Node{Kind: yaml.MappingNode}
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(v)}
	}
	list := &yaml.Node{Kind: yaml.SequenceNode}
	for _, item := range items {
		list.Content = append(list.Content, ToNode(item))
	}
	return list
}

// Unquote removes the quotes around the entire value of an environment variable. That is needed
// because "docker run --env-file" passes such quotes on literally.
func Unquote(s string) string {
	if len(s) < 2 || s[0] != s[len(s)-1] || s[0] != '"' && s[0] != '\'' {
		return s
	}
	var inner string
	if yaml.Unmarshal([]byte(s), &inner) != nil {
		return s
	}
	return inner
}
