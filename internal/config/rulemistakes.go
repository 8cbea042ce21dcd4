package config

import (
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// CheckRules returns an error with a line for each mistake in a retention or immutable rule. Such
// a mistake can cost images, so nothing may enforce these rules. Loading tolerates it, so that
// backups and repairs keep working.
func (s *Settings) CheckRules() error { return s.errorOf(s.tolerated.inRules()) }

// CheckServedRules is CheckRules for a server. It also fails for a pull rule that would not be
// enforced where it says so, which concerns no command.
func (s *Settings) CheckServedRules() error { return s.errorOf(s.tolerated.inServedRules()) }

func (s *Settings) errorOf(wrong mistakes) error {
	if len(wrong) == 0 {
		return nil
	}
	return errors.New(wrong.in(s.File))
}

// inRules returns the mistakes in retention and immutable rules.
func (m mistakes) inRules() mistakes {
	return slices.DeleteFunc(slices.Clone(m), func(one mistake) bool {
		return !isBelow(one.key, "policy.retention") && !isBelow(one.key, "policy.immutable")
	})
}

// inServedRules adds the mistakes that checkUnenforced finds to those of inRules.
func (m mistakes) inServedRules() mistakes {
	unenforced := slices.DeleteFunc(slices.Clone(m), func(one mistake) bool {
		return !isBelow(one.key, "policy.pull") || !strings.HasSuffix(one.key, ".mode")
	})
	return append(m.inRules(), unenforced...)
}

// checkEmptyKeys reports the keys of the current rule that have no value, as an unset template
// variable leaves them.
func (k *rulesChecker) checkEmptyKeys() {
	rule := k.places[strings.TrimSuffix(k.at, ".")].value
	for i := 0; i+1 < len(rule.Content); i += 2 {
		name, value := rule.Content[i].Value, rule.Content[i+1]
		text, isText := yamldoc.Text(value)
		isEmpty := yamldoc.IsNull(value) || (isText && strings.TrimSpace(text) == "")
		if isEmpty && !isRemoved(value) {
			k.tolerate(k.at+name, "has no value; give a value, or remove the key")
		}
	}
}

// isRemoved reports whether an environment variable has removed a key, which leaves a null that has
// no place in any YAML text.
func isRemoved(value *yaml.Node) bool { return yamldoc.IsNull(value) && value.Line == 0 }
