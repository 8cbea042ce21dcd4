// Package access authenticates clients and authorizes their requests.
//
// A Source checks one kind of password: those of an htpasswd file, tokens of the
// registry, or tokens of an OpenID Connect issuer. It returns an Identity, which
// then represents the client, in tokens that the registry signs and in the rules
// of package policy.
package access
