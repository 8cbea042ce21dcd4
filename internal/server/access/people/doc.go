// Package people implements the operations on users and tokens that also exist as local commands,
// so that the pages, the JSON API, and these commands share them. Callers check the permissions.
package people
