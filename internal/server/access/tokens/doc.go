// Package tokens manages the registry's own tokens, which clients use as
// passwords: for robots, for people who have signed in with their provider, and
// for jobs whose own token expires too soon.
//
// The storage has them as hashes, so that every registry of a cluster accepts a
// new one at once, and refuses a revoked one within seconds. These records are
// stored; see format.go:
//
//	token:<id>        a token, named by the beginning of its hash
//	signin:<name>     the last sign-in with this name: who it was, when, and the groups
//	signout:<name>    sessions of the web pages that a user has ended
//	tokens:           a list of the ids, with the expiry and the owner of each
//	token-uses:       a list of the ids, with the day of the last use of each
package tokens
