// Package login sets up the authentication methods of the configuration's auth section, and
// connects them to the storage and to the sessions of the web pages. Package access implements the
// methods and the permissions.
package login
