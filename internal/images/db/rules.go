package db

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// SetRules replaces the policies for subsequent operations. Registries on the
// same storage should have the same rules: each enforces only those that it
// knows.
func (db *DB) SetRules(rules *policy.Rules) {
	old := db.rules.Swap(rules)
	if !slices.EqualFunc(quotasOf(old), quotasOf(rules), func(a, b policy.Quota) bool { return reflect.DeepEqual(a, b) }) {
		db.quotasSince.Store(uint64(db.records.Now()))
	}
}

// Rules returns the policies; nil if there are none.
func (db *DB) Rules() *policy.Rules { return db.rules.Load() }

func quotasOf(rules *policy.Rules) []policy.Quota {
	if rules == nil {
		return nil
	}
	return rules.Quotas
}

// PolicyError means that a policy forbids a request. It wraps ErrDenied.
type PolicyError struct {
	Rule    string
	Message string
	Kept    bool // the rule prevents a deletion
}

func (e *PolicyError) Error() string { return e.Message }

func (e *PolicyError) Unwrap() error { return ErrDenied }

// CheckDeletable returns a *PolicyError if a rule protects a tag from deletion.
func (db *DB) CheckDeletable(repository, tag string) error {
	rule := db.Rules().ImmutableTag(repository, tag)
	if rule == nil {
		return nil
	}
	return &PolicyError{Rule: rule.Name, Kept: true, Message: fmt.Sprintf(
		"rule %q: tag %s:%s is immutable: neither it nor its manifest can be deleted while the rule exists", rule.Name, repository, tag)}
}
