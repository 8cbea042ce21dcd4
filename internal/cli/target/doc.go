// Package target decides whether a command works on the local storage or on the registry at a URL.
// For a URL, it finds the login and the certificates, and gives errors their remedies and exit
// statuses.
package target
