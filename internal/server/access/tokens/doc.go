// Package tokens manages the registry's own tokens, which clients use as passwords. They are issued
// to robots, to people, and to CI jobs whose own OpenID Connect (OIDC) token expires too soon.
//
// A sign-in is a person's login with an OIDC issuer in a browser. A manager is a user who may
// create and revoke the tokens of certain robots. The setting policy.robots names the managers.
//
// The hashes of the tokens are kept in the storage. Every registry that shares the storage
// therefore accepts a new token at once, and refuses a revoked token within seconds. The package
// stores these records and lists:
//
//	token:<id>        a token, named by the beginning of its hash
//	signin:<name>     the last sign-in with this name: who it was, when, and the groups
//	signout:<name>    sessions of the web pages that a user has ended
//	tokens:           a list of the ids, with the expiry and the owner of each
//	token-uses:       a list of the ids, with the day of the last use of each
//	token-revocations: a list of the ids of revoked tokens and sessions, with the expiry of each
package tokens
