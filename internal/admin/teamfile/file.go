// Package teamfile reads and writes the file of "team apply", and plans the changes that make a
// registry's teams match it.
package teamfile

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// Team is a team as the file describes it.
type Team struct {
	Name    string
	Line    int
	Members []Member // including robots, in the order of the file
}

// Member is one entry in the list of a role.
type Member struct {
	Name string
	Role policy.Role
	Line int
}

func (t Team) lists(name string) bool {
	return slices.ContainsFunc(t.Members, func(m Member) bool { return m.Name == name })
}

// Parse reads a file of teams. Unlisted members are removed, so Parse refuses anything
// that could hide a name, such as an unknown key or a missing comma. It leaves the names to Plan.
func Parse(text []byte) ([]Team, error) {
	root, err := yamldoc.Parse(text)
	if err != nil {
		return nil, err
	}
	if root == nil || root.Kind != yaml.MappingNode || len(root.Content) == 0 {
		return nil, atLine(1, "the file is empty, or lacks the key teams; \"team list --yaml\" prints a valid file")
	}
	for pair := range slices.Chunk(root.Content, 2) {
		if key := pair[0]; key.Value != "teams" {
			return nil, atLine(key.Line, "unknown key %.64q; the only key at the top is teams, and each team is indented below it", key.Value)
		}
	}
	section := root.Content[1]
	if section.Kind != yaml.MappingNode {
		return nil, atLine(root.Line, "expected the teams by name below this key, as in payments: {lead: [priya]}")
	}
	var teams []Team
	for pair := range slices.Chunk(section.Content, 2) {
		team, err := parseTeam(pair[0], pair[1])
		if err != nil {
			return nil, err
		}
		teams = append(teams, team)
	}
	return teams, nil
}

func parseTeam(name, roles *yaml.Node) (Team, error) {
	team := Team{Name: name.Value, Line: name.Line}
	if roles.Kind != yaml.MappingNode {
		return team, atLine(name.Line, "expected the roles of the team %.64q, indented below it, or {} for a team without members", name.Value)
	}
	if err := policy.CheckTeamName(team.Name); err != nil {
		return team, atLine(name.Line, "%.64q cannot be used: %s", name.Value, err)
	}
	for pair := range slices.Chunk(roles.Content, 2) {
		key, list := pair[0], pair[1]
		role := policy.Role(key.Value)
		if !slices.Contains(policy.Roles, role) {
			return team, atLine(key.Line, "unknown key %.64q; a team has the keys lead, developer, and reader", key.Value)
		}
		if list.Kind != yaml.SequenceNode {
			return team, atLine(key.Line, "expected a list, as in %s: [ann, bob], or [] for nobody", role)
		}
		for _, item := range list.Content {
			member, err := parseName(item)
			if err != nil {
				return team, err
			}
			team.Members = append(team.Members, Member{Name: member, Role: role, Line: item.Line})
		}
	}
	return team, nil
}

func parseName(item *yaml.Node) (string, error) {
	name, isText := yamldoc.Text(item)
	isQuoted := item.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0
	switch {
	case !isText:
		return "", atLine(item.Line, "expected one name, such as bob or company:ann, without a space after a colon")
	case !isQuoted && strings.ContainsAny(name, yamldoc.Separators):
		// An issuer's user can have any name, so the registry would accept two of them as one.
		return "", atLine(item.Line, "%.64q looks like several names; make each an item of the list, or put quotes around a single name", name)
	}
	return strings.TrimSpace(name), nil
}

func atLine(line int, format string, args ...any) error {
	return &yamldoc.Error{Line: line, Text: fmt.Sprintf(format, args...)}
}

// Write prints teams in the form that Parse reads. Each member has a line, which suits diffs.
func Write(w io.Writer, teams []ops.Team) error {
	section := &yaml.Node{Kind: yaml.MappingNode}
	for _, t := range teams {
		roles := &yaml.Node{Kind: yaml.MappingNode}
		for _, role := range slices.Backward(policy.Roles) {
			list := &yaml.Node{Kind: yaml.SequenceNode}
			for _, m := range slices.Concat(t.Members, t.Robots) {
				if m.Role == role {
					list.Content = append(list.Content, nameNode(m.Name))
				}
			}
			if len(list.Content) > 0 {
				yamldoc.Put(roles, string(role), list)
			}
		}
		yamldoc.Put(section, t.Name, roles)
	}
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	if err := encoder.Encode(map[string]*yaml.Node{"teams": section}); err != nil {
		return err
	}
	return encoder.Close()
}

var plainName = regexp.MustCompile(`^\w[\w.-]*$`)

func nameNode(name string) *yaml.Node {
	node := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: name}
	if !plainName.MatchString(name) {
		node.Style = yaml.DoubleQuotedStyle
	}
	return node
}
