// Package apicode defines the field "code" in the errors of the JSON API. Clients decide by the
// code, because the wording of a message can change.
package apicode

import "net/http"

// Code identifies the cause of an error. Its values are permanent.
type Code string

// These codes follow from the HTTP status alone.
const (
	Invalid      Code = "invalid"      // the request is wrong
	Unauthorized Code = "unauthorized" // the login is missing or was refused
	Forbidden    Code = "forbidden"    // the login lacks a permission
	NotFound     Code = "not_found"    // the subject does not exist, or the login may not see it
	Conflict     Code = "conflict"     // a rule or the subject's state forbids the change
	Unavailable  Code = "unavailable"  // the same request may succeed later
	Internal     Code = "internal"     // the registry has failed
)

// These codes distinguish causes that share an HTTP status.
const (
	UnknownParameter Code = "unknown_parameter" // 400: this version lacks the parameter
	LoginUnchecked   Code = "login_unchecked"   // 401: the login may be valid, but cannot be checked now
	NoLogin          Code = "no_login"          // 403: the request was anonymous
	UnknownRoute     Code = "unknown_route"     // 404: this version lacks the route
	NoDelay          Code = "no_delay"          // 404: the pull-through cache delays no tags
)

// ForStatus returns the code for an error that has no more specific one.
func ForStatus(status int) Code {
	switch status {
	case http.StatusUnauthorized:
		return Unauthorized
	case http.StatusForbidden:
		return Forbidden
	case http.StatusNotFound:
		return NotFound
	case http.StatusConflict:
		return Conflict
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return Unavailable
	}
	if status >= http.StatusInternalServerError {
		return Internal
	}
	return Invalid
}
