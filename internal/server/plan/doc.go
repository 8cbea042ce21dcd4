// Package plan predicts what a proposed policy would change in a running registry.
//
// A plan lists the differences between the decisions of the current policy and those of the
// proposed one. This package makes no decisions itself. It asks the code that enforces each kind of
// rule, once for each policy, and only about the repositories whose rules differ.
//
// That covers only known clients and existing images, so a plan also compares the rules as text. It
// is empty only if the policies are equal.
//
// A loss is a change that refuses something that works today, deletes data, or ends a protection.
// A deletion that waits for a rule's period is the rule's purpose, so it is a loss only for an
// imported image that nobody has used since, whose period has just begun although it is old.
package plan
