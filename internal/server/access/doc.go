// Package access authenticates clients and authorizes their requests.
//
// A client logs in with a password from the htpasswd file or an account, with a robot token or
// personal token, or with the token of an OpenID Connect issuer.
//
// For each kind of login, a Source checks the credentials and returns an Identity. The rules of
// package policy decide what that Identity may do. The bearer tokens that the registry signs carry
// the Identity to later requests.
package access
