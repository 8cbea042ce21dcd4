// Package adminapi serves the routes below /ui/ that only commands and scanners use. They have no
// HTML form.
package adminapi
