// Package exceptions stores the exceptions to pull rules that approvers add while the registry
// runs. Package pullrules applies them, together with those in the configuration file.
//
// An exception only permits pulls, so a version or a copy of the registry that lacks it refuses
// more. The danger is the opposite: a withdrawn exception that returns. An exception therefore has
// a random ID and never changes, and a withdrawal is a separate entry that wins regardless of
// timestamps. The withdrawal is kept until after the exception would have expired.
//
// The package stores two lists:
//
//	exceptions:             "ID REPOSITORY TARGET RULE", with the value "APPROVER\nREASON"
//	exception-withdrawals:  "ID"
//
// In both lists, the size of an entry is the exception's expiry in Unix seconds.
package exceptions
