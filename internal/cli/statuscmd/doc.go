// Package statuscmd holds the commands that report the health of a running registry.
package statuscmd
