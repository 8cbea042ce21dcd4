// Package oidc authenticates the users of OpenID Connect issuers: jobs of a CI
// system, which send their own token as the password, and people, who sign in with a
// browser.
//
// A user of the issuer "github" is called "github:…", and a group "github:…" as well, so
// that no issuer can make up a local user, a robot, or a user of another issuer.
package oidc
