// Package display holds the notices and abbreviations that pages show.
package display
