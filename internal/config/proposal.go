package config

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// proposedSections are the sections that make up a proposal. They hold no secrets, and a reload
// applies them.
var proposedSections = []string{"policy", "signatures", accountsKey}

func isProposed(key string) bool {
	return slices.ContainsFunc(proposedSections, func(section string) bool { return isBelow(key, section) })
}

// Proposal is the part of a configuration file that a running registry needs in order to preview
// the file's policy.
type Proposal struct {
	// Text is a YAML document with only the proposedSections, without comments.
	Text       string
	Signatures []Authority

	file   string
	places places
}

// ReadProposal reads a configuration file without the environment or any other file. It fails for
// unknown keys, for malformed values in the proposal, and for issuers without access rules. The
// other checks depend on the registry's settings, so they are left to Settings.Propose.
func ReadProposal(path string) (*Proposal, error) {
	text, err := yamldoc.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	root, err := parseMapping(text)
	if err != nil {
		return nil, inFile(path, err)
	}
	var c Config
	d := &decoder{places: make(places)}
	d.section(root, reflect.ValueOf(&c).Elem(), field{typ: reflect.TypeFor[Config]()}, "")
	// An unknown key anywhere may be a misspelled or misplaced part of the policy.
	d.wrong = slices.DeleteFunc(d.wrong, func(m mistake) bool { return !isProposed(m.key) && !strings.HasPrefix(m.text, "unknown key") })
	d.checkIssuersHaveRules(&c) // The registry does not get the file's issuers.
	if len(d.wrong) > 0 {
		return nil, inFile(path, d.wrong)
	}
	sections := &yaml.Node{Kind: yaml.MappingNode}
	if c.Auth.Accounts != nil {
		auth := &yaml.Node{Kind: yaml.MappingNode}
		yamldoc.Put(auth, "accounts", onlyValues(yamldoc.Get(yamldoc.Get(root, "auth"), "accounts")))
		yamldoc.Put(sections, "auth", auth)
	}
	for _, name := range proposedSections {
		if section := yamldoc.Get(root, name); section != nil {
			yamldoc.Put(sections, name, onlyValues(section))
		}
	}
	text, err = yaml.Marshal(sections)
	return &Proposal{Text: string(text), Signatures: c.Signatures, file: path, places: d.places}, err
}

// InFile prefixes a message that begins with a key with the file and the line that set the key.
func (p *Proposal) InFile(message string) string {
	key, _, _ := strings.Cut(message, ": ")
	return mistake{line: p.places.of(key).line, text: message}.in(p.file)
}

func parseMapping(text []byte) (*yaml.Node, error) {
	root, err := yamldoc.Parse(text)
	if err == nil && (root == nil || root.Kind != yaml.MappingNode) {
		err = errors.New("this is not a configuration; expected keys with values, such as policy: {}")
	}
	return root, err
}

// onlyValues copies a YAML value without its comments, in which people may have left a secret.
func onlyValues(n *yaml.Node) *yaml.Node {
	if yamldoc.IsNull(n) {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	}
	if text, ok := yamldoc.Text(n); ok {
		return yamldoc.ToNode(text)
	}
	copied := &yaml.Node{Kind: n.Kind, Style: yaml.FlowStyle}
	for _, item := range n.Content {
		copied.Content = append(copied.Content, onlyValues(item))
	}
	return copied
}

// Proposed is a validated proposal.
type Proposed struct {
	Policy     *policy.Rules
	Signatures []Authority
	// Warnings are the entries that Settings.Tolerated and Settings.Warnings would have.
	Warnings []string
}

// Propose returns the policy that a reload would apply if the configuration file had the sections
// in text, which is a Proposal.Text. It opens no file that text names. The error has one line for
// each mistake.
func (s *Settings) Propose(text string) (*Proposed, error) {
	root, err := parseMapping([]byte(text))
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(root.Content); i += 2 {
		name, section := root.Content[i].Value, root.Content[i+1]
		if name == "auth" && len(section.Content) == 2 && section.Content[0].Value == "accounts" {
			name = accountsKey
		}
		if !slices.Contains(proposedSections, name) {
			return nil, fmt.Errorf("the section %.64q cannot be previewed; send only %s", name, strings.Join(proposedSections, ", "))
		}
	}
	d := &decoder{variables: make(map[*yaml.Node]string), places: make(places), isProposal: true}
	d.override(root, slices.DeleteFunc(os.Environ(), func(variable string) bool { return !setsProposedKey(variable) }))
	c := *s.Config
	c.Policy = Policy{}
	c.Signatures = nil
	c.Auth.Accounts = nil
	d.section(root, reflect.ValueOf(&c).Elem(), field{typ: reflect.TypeFor[Config]()}, "")
	d.decoded = len(d.wrong)
	d.checkSignatures(c.Signatures)
	rules := d.rules(&c)
	d.addCacheRules(&c, rules)
	s.ProtectPrivate(rules)
	// The complete file may differ from these settings in other sections, such as http.host. The
	// issuers always count, because a reload keeps them.
	isElsewhere := func(m mistake) bool { return m.key != "" && !isBelow(m.key, issuersKey) && !isProposed(m.key) }
	if wrong := slices.DeleteFunc(d.wrong, isElsewhere); len(wrong) > 0 {
		return nil, wrong.withoutLines()
	}
	if wrong := d.tolerated.inServedRules(); len(wrong) > 0 {
		return nil, wrong.withoutLines()
	}
	warnings := slices.DeleteFunc(slices.Concat(d.tolerated, d.warnings), isElsewhere)
	return &Proposed{Policy: rules, Signatures: c.Signatures, Warnings: warnings.withoutLines().lines("")}, nil
}

func setsProposedKey(variable string) bool {
	return slices.ContainsFunc(proposedSections, func(section string) bool {
		return strings.HasPrefix(variable, variablePrefix+strings.ToUpper(strings.ReplaceAll(section, ".", "_")))
	})
}
