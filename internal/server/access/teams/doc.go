// Package teams stores teams and their members. Package policy decides what they permit.
//
// The entries of the list "teams:" form one tree for each team. The root holds the namespace, and
// below it each member has a chain of one entry for each role, up to the member's own:
//
//	teams/payments ── priya: reader ── priya: developer ── priya: lead
//	               └─ bob: reader
//
// An entry has a random ID, and is never edited. As in package accounts, it ends when its ID is
// added to the list of revoked tokens, and it counts only while none of its ancestors has ended. A
// removal or a demotion therefore only ends entries, and wins over concurrent promotions and old
// backups, regardless of timestamps.
package teams
