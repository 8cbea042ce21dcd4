// Package signin issues tokens to the users of OpenID Connect issuers:
//
//	GET  /login                  a page with the issuers to sign in with
//	GET  /login/with/NAME        sends the browser to an issuer
//	GET  /login/callback/NAME    completes the sign-in, and shows a personal token once
//	POST /login/exchange         exchanges the token of a CI job for one that lasts an hour
package signin
