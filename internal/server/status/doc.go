// Package status computes the problems that the command "status" shows, and feeds the metrics. The
// file sources.go lists all checks.
package status
