// Package logins imports the accounts, teams, tokens, and approved exceptions from the backup of
// another registry, the source, into a registry that may be in use. A failover and a failback each
// need one import.
//
// Both registries may have changed since an earlier import. Each keeps a set of grants and a set of
// revocations, and a revocation always wins, so an import is mostly the union of these sets. It
// skips a grant in two cases:
//
//   - The grant would undo a removal that its ID escapes. For example, a reset gives an account a
//     new ID, which the other registry's removal of that account does not revoke.
//   - The grant would displace another holder of the same name.
//
// A source that holds a revocation has made its remaining grants afterward, so they are imported.
// To keep that true, a registry does not store a removal that one of its own grants escapes.
//
// An import deletes nothing for being absent, because the source may have lost data. Instead, it
// finally compares both registries, and reports every difference.
package logins
